/** The query with which PgBouncer clears a server connection's session state, before it lends the connection to the next client. */

/** PgBouncer ignores an error in the query, so extension/fence/answers.c ends the session if a query with this prefix fails. */
const prefix = "/* pg_replica: reset */";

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
