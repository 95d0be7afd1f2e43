/**
 * Has PostgreSQL parse its own configuration files. Findings name files, lines and parameters but never repeat a value or
 * token, because it could be part of a password.
 */

import { realpath } from "node:fs/promises";
import { dirname, join } from "node:path";
import { entriesOf, fieldsOf } from "../../control/hba/syntax.js";
import { type Finding, findingOf, reloadBlocker, warning } from "../../control/values/findings.js";
import { readText } from "../../storage/limited-read.js";
import type { Inspect } from "../access/types.js";
import { authFilePath, contentLines, type Installation, type StartSettings } from "../config/start-settings.js";
import { isInclude } from "../config/tree.js";
import { pathProblem, runProgram } from "../os/system.js";

const plainMessages = [
  "lc_messages=C",
  "log_line_prefix=",
  "log_destination=stderr",
  "log_min_messages=warning",
  "log_error_verbosity=terse",
];

/** Runs `postgres -C`, which processes the configuration as a server start does and works beside a running server. */
export async function checkConfigurationSyntax(
  { pgdata, bindir, configFile }: Installation,
  settings: StartSettings,
): Promise<Finding[]> {
  const overrides = [`config_file=${configFile}`, `data_directory=${pgdata}`, ...plainMessages];
  // root may run postgres only if -C is the first option.
  const args = ["-C", "port", "-D", pgdata, ...overrides.flatMap((setting) => ["-c", setting])];
  const { ok, stderr } = await runProgram(join(bindir, "postgres"), args);
  if (ok) return [];
  const findings: Finding[] = [];
  for (const line of stderr.split("\n")) {
    const finding = await interpret(line.replace(/^[A-Z]+: +/, ""), settings);
    if (finding !== null) findings.push(finding);
  }
  if (findings.length > 0) return findings;
  const fix = `Run "postgres -C port -D ${dirname(configFile)}" to see the error.`;
  return [
    reloadBlocker("configuration", "config_file", `PostgreSQL rejects the configuration in "${configFile}"`, fix),
  ];
}

async function interpret(message: string, { locations }: StartSettings): Promise<Finding | null> {
  const [name] = /(?<=parameter ")[^"]+/.exec(message) ?? [];
  const [problem, file] =
    /^(?:syntax error|unrecognized configuration parameter "[^"]*") in file "(.*?)" line \d+/.exec(message) ?? [];
  if (problem !== undefined && file !== undefined) return rejectedLine(name ?? "config_file", problem, file);
  if (/^could not open configuration (file|directory)|could not access the server configuration file/.test(message)) {
    return reloadBlocker("configuration", "config_file", message, "Restore it, or remove the line that includes it.");
  }
  if (name === undefined) return null;
  return reloadBlocker("configuration", name, invalidValue(name, locations), correctLine);
}

const correctLine = "Correct or remove the line, then reload.";

function rejectedByReload(check: "configuration" | "ident", subject: string, problem: string): Finding {
  return { ...warning(check, subject, problem, correctLine), isRejectedByReload: true };
}

export function invalidValue(name: string, locations: StartSettings["locations"]): string {
  return `invalid value for parameter "${name}" in ${locations.get(name.toLowerCase()) ?? "the configuration"}`;
}

/** Such a line makes PostgreSQL discard every reload. A failover needs a reload, so the agent must be able to disable it. */
async function rejectedLine(subject: string, problem: string, file: string): Promise<Finding> {
  const finding = reloadBlocker("configuration", subject, problem, correctLine);
  // The agent writes a backup and replaces the file by renaming, so the directory's permissions decide.
  if ((await pathProblem(dirname(await realpath(file)), "writable", "directory")) === null) return finding;
  return findingOf(
    { cannotBePromoted: true, cannotReplicate: true },
    {
      ...finding,
      problem: `${problem}; the file's directory is not writable by the server's user, so a failover cannot comment out the line`,
    },
  );
}

/** Checks the parameters of loaded extensions, which `postgres -C` accepts with any value. */
export async function checkExtensionSettings(inspect: Inspect, { locations }: StartSettings): Promise<Finding[]> {
  // pg_file_settings reports the same error for a valid change that awaits a restart, so those parameters are left out.
  const rows = await inspect<{ name: string; known: boolean }>(
    `SELECT f.name, s.name IS NOT NULL AS known
       FROM pg_catalog.pg_show_all_file_settings() f
       LEFT JOIN pg_catalog.pg_show_all_settings() s ON lower(s.name COLLATE "C") = lower(f.name COLLATE "C")
      WHERE f.error IS NOT NULL AND f.name LIKE '%.%' AND s.context IS DISTINCT FROM 'postmaster'`,
  );
  return rows.map(({ name, known }) => {
    if (!known)
      return warning(
        "configuration",
        name,
        `the running server does not recognize parameter "${name}"`,
        "Check its spelling. A parameter added by an upgrade needs a restart.",
      );
    // Other extensions fall back to the default value; pg_replica refuses to start.
    const problem = invalidValue(name, locations);
    if (/^pg_replica\./i.test(name)) return reloadBlocker("configuration", name, problem, correctLine);
    return rejectedByReload("configuration", name, problem);
  });
}

export interface AuthFile {
  readonly path: string;
  /** Null if the file cannot be read. */
  readonly text: string | null;
}

export async function readAuthFile(
  kind: "hba" | "ident",
  { pgdata, configFile }: Installation,
  { values }: StartSettings,
): Promise<AuthFile> {
  const path = authFilePath(kind, { pgdata, configFile }, values);
  return { path, text: await readText(path).catch(() => null) };
}

interface AuthRow extends Record<string, unknown> {
  readonly line: number;
  /** Null before PostgreSQL 16, which added include directives. */
  readonly file: string | null;
  readonly error: string | null;
}

const authColumns = "line_number AS line, to_json(r) ->> 'file_name' AS file, error";

function describeRow({ line, file, error }: AuthRow, path: string): string {
  // Text from the file follows a quotation mark or a colon.
  const cause = error?.split(/[":\u00ab\u00bb\u201e\u201c]/)[0]?.trim() || "invalid entry";
  return `${cause} in file "${file ?? path}" line ${line}`;
}

/** Only a running server can parse the entries, and only those of the file that it was started with. */
export async function checkHba({ path, text }: AuthFile, inspect: Inspect | null): Promise<Finding[]> {
  const blocker = (problem: string, fix: string) => reloadBlocker("hba", "hba_file", problem, fix);
  if (text === null)
    return [blocker(`could not read "${path}"`, "Restore the file and make it readable by the server's user.")];
  if (contentLines(text).length === 0) return [blocker(`"${path}" contains no entries`, "Restore its entries.")];
  // A row with both a type and an error, such as hostssl while SSL is off, never matches but is accepted.
  const rows = await inspect?.<AuthRow>(
    `SELECT ${authColumns} FROM pg_catalog.pg_hba_file_rules() r WHERE type IS NULL`,
  );
  return (rows ?? []).map((row) => blocker(describeRow(row, path), correctLine));
}

/** A server starts despite errors in this file, but without any user name map. `inspect` needs PostgreSQL 15. */
export async function checkIdent({ path, text }: AuthFile, inspect: Inspect | null): Promise<Finding[]> {
  if (text === null)
    return [warning("ident", "ident_file", `could not read "${path}"`, "Restore the file; it may be empty.")];
  const rows = await inspect?.<AuthRow>(
    `SELECT ${authColumns} FROM pg_catalog.pg_ident_file_mappings() r WHERE map_name IS NULL`,
  );
  return (rows ?? incompleteMappings(text)).map((row) =>
    rejectedByReload("ident", "ident_file", `${describeRow(row, path)}; no user name map would work after a restart`),
  );
}

export function incompleteMappings(text: string): AuthRow[] {
  return entriesOf(text)
    .filter((entry) => fieldsOf(entry.text).length < 3 && !isInclude(fieldsOf(entry.text)[0]?.[0] ?? ""))
    .map(({ line }) => ({ line, file: null, error: "missing entry at end of line" }));
}
