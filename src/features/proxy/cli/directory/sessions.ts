/**
 * Decides how one client's session state is kept from the next. PgBouncer's connect_query tells the server's library that a session
 * is pooled (extension/pooled). PgBouncer itself resets the session after each transaction only if that library may be too old.
 */

import { iniSetting } from "./ini.js";

/** PgBouncer ignores an error in its own queries, so extension/fence/answers.c ends the session if a query with this prefix fails. */
const prefix = "/* pg_replica: reset */";

/** Every version restores these for each client. */
const alwaysTracked = ["application_name", "client_encoding", "DateStyle", "standard_conforming_strings", "TimeZone"];
const trackedSince26 = ["default_transaction_read_only", "IntervalStyle", "scram_iterations", "search_path"];

/** What drivers set by themselves, or offer an option for. extension/pooled/kept_settings.c reports these. */
export const extraParameters = [
  "client_min_messages",
  "default_transaction_isolation",
  "idle_in_transaction_session_timeout",
  "IntervalStyle",
  "lock_timeout",
  "search_path",
  "statement_timeout",
];

/** PgBouncer sends no longer connect_query. */
const maxQueryLength = 500;
/** Leaves room for the rest of that query. */
const maxListLength = 330;

export interface RunningPgbouncer {
  /** Such as "1.18.0". */
  readonly version: string;
  /** Its track_extra_parameters, which only a restart changes. */
  readonly extraParameters: string;
}

export interface SessionPolicy {
  readonly connectQuery: string;
  /** True if PgBouncer must reset a session after each transaction. */
  readonly resetsAlways: boolean;
}

/** False if the version is not known. */
export function isAtLeast(version: string, wanted: string): boolean {
  return version.localeCompare(wanted, "en", { numeric: true }) >= 0;
}

/**
 * @param ini the text of pgbouncer.ini, followed by those of version.ini and local.ini
 * @param running null until the controller has reached PgBouncer
 * @param isGuarded true if the server's library is known to guard pooled sessions
 */
export function sessionPolicy(ini: string, running: RunningPgbouncer | null, isGuarded: boolean): SessionPolicy {
  const lines = ini.replace(/^\s*[;#].*/gm, "");
  const last = (name: string) => iniSetting(lines, name);
  const sessionRoles = rolesInSessionMode(lines);
  // The databases of local.ini have no such connect_query.
  const hasOwnDatabases = (lines.match(/^\s*\[databases\]/gm)?.length ?? 0) > 1;
  const resetsAlways = !isGuarded || running === null || hasOwnDatabases || sessionRoles.length > 0;
  const { version = "", extraParameters = last("track_extra_parameters") ?? "" } = running ?? {};
  const tracksStatements = isAtLeast(version, "1.21") && last("max_prepared_statements") !== "0";
  const kept = new Set([
    // PgBouncer's own reset deals with the statements.
    ...(tracksStatements || resetsAlways ? ["statements"] : []),
    ...alwaysTracked,
    ...(isAtLeast(version, "1.26") ? trackedSince26 : []),
    ...extraParameters.split(/[\s,]+/).filter((name) => /^\w+$/.test(name)),
  ]);
  const list = `${[...kept].join()},`.slice(0, maxListLength).replace(/,\w*$/, "");
  // The library then refuses nothing. It only reports settings, or PgBouncer would take those that it has reset for still set.
  const inSessionMode = `SET pg_replica.pooler_keeps = 'session,${list}'`;
  if (last("pool_mode") === "session") return { connectQuery: inSessionMode, resetsAlways: true };
  if (sessionRoles.length > 0) return { connectQuery: markByRole(sessionRoles, list) ?? inSessionMode, resetsAlways };
  // Before 1.22, PgBouncer does not restore an empty name, so a client without one would get the previous client's.
  const name = resetsAlways || isAtLeast(version, "1.22") ? "" : "SET application_name = pooled; ";
  const mark = `${name}SET pg_replica.pooler_keeps = '${list}'`;
  // With an earlier library, the cast fails if the SET has not, so no session is left without a reset.
  const strictly = `${prefix} ${mark}; SELECT pg_catalog.current_setting('pg_replica.pooler_keeps')::boolean`;
  return { connectQuery: resetsAlways ? mark : strictly, resetsAlways };
}

/** In [users], a role can have a mode of its own. */
function rolesInSessionMode(ini: string): string[] {
  const sections = ini.split(/^\s*(?=\[)/m).filter((section) => section.startsWith("[users]"));
  const entries = sections.join("\n").matchAll(/^\s*(.*?)\s*=.*\bpool_mode\s*=\s*'?session/gim);
  return [...entries].map(([, role = ""]) => role);
}

/** `roles` are in session mode. Returns null if a name would need quoting, or the names do not fit. */
function markByRole(roles: readonly string[], list: string): string | null {
  const names = roles.map((role) => `'${role}'`).join();
  const mode = `CASE WHEN session_user IN (${names}) THEN 'session,' END`;
  const query = `SELECT pg_catalog.set_config('pg_replica.pooler_keeps', pg_catalog.concat(${mode}, '${list}'), false)`;
  return roles.every((role) => /^[\w.@-]+$/.test(role)) && query.length <= maxQueryLength ? query : null;
}

/**
 * True if PgBouncer tracks a parameter that an earlier library does not report. A client that logs in meanwhile gets no value
 * for it. Unless PgBouncer resets each session, that client later runs with the value of the previous one.
 */
export function needsReports({ version, extraParameters }: RunningPgbouncer): boolean {
  return isAtLeast(version, "1.26") || !/^(IntervalStyle)?$/i.test(extraParameters);
}

/**
 * The same as DISCARD ALL, but spares the statements that PgBouncer has prepared under its own names. In session mode, it passes
 * on the client's names, and those statements must go. PgBouncer sends at most 500 bytes.
 * The DO block comes last, so that it runs without the client's settings.
 */
const sparingStatements = [
  "SET SESSION AUTHORIZATION DEFAULT",
  "RESET ALL",
  "CLOSE ALL",
  "UNLISTEN *",
  "DISCARD PLANS",
  "DISCARD TEMP",
  "DISCARD SEQUENCES",
  "DO $$DECLARE n text; BEGIN PERFORM pg_catalog.pg_advisory_unlock_all()",
  "FOR n IN SELECT name FROM pg_catalog.pg_prepared_statements WHERE from_sql OR name !~ '^PGBOUNCER_' " +
    "LOOP EXECUTE pg_catalog.format('DEALLOCATE %I', n)",
  "END LOOP; END$$",
].join("; ");

/**
 * From version 1.22 on, PgBouncer notices DISCARD ALL, and prepares its clients' statements again. Version 1.21 would take them
 * for still prepared. Earlier versions do not track them, so another client could run them under their names.
 * @param version such as "1.18.0", or "" if it is not known
 */
export function resetQuery(version: string): string {
  return `${prefix} ${version.startsWith("1.21.") ? sparingStatements : "DISCARD ALL"}`;
}
