/**
 * Reads and writes a node's local configuration, and checks it against pg_replica's requirements.
 *
 * The node's settings are in `pg_replica.conf`, which postgresql.conf includes. They are not in postgresql.auto.conf, where
 * `ALTER SYSTEM RESET ALL` would remove the node's name.
 */

import { existsSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { readFileIfThere } from "../../storage/durable-file.js";
import {
  appendLines,
  changeSettingsFile,
  editRawFile,
  parseSettings,
  readRawFile,
  type SettingEdits,
  splitLines,
  toRaw,
} from "../formats/config-file.js";
import { runTool, ToolError } from "../server/tools.js";
import { stagingPlace } from "../volumes/mounts.js";
import { activeConfigFile } from "./active-file.js";
import { parseBoolean, parseList } from "./start-settings.js";

const head = "# Settings of this node, written by pg_replica. You can add your own.\n";
export const includeLine = "include_if_exists = 'pg_replica.conf'";

/** Returns the name of the pg_replica file that a line of postgresql.conf includes, if any. */
function includedOwnFile(line: string): string | undefined {
  return /^[ \t]*include(?:_if_exists)?[ \t]*=?[ \t]*'(?:\.\/)?(pg_replica(?:\.\w+)?\.conf)'/i.exec(line)?.[1];
}

/**
 * Writes settings to pg_replica.conf and makes sure that they take effect: the file is included after the operator's
 * lines, and the same parameters are removed from postgresql.auto.conf.
 */
export function writeNodeConfiguration(
  pgdata: string,
  settings: SettingEdits,
  configFile = join(pgdata, "postgresql.conf"),
): void {
  writeIncludedSettings(settings, configFile);
  editRawFile(configFile, (text) => {
    const lines = splitLines(text ?? "");
    const includes = lines.filter(includedOwnFile).map((line) => line.replace(/\r?\n$/, ""));
    return appendLines(lines.filter((line) => !includedOwnFile(line)).join(""), includes);
  });
  const removed = Object.fromEntries(Object.keys(settings).map((name) => [name, null]));
  const automatic = join(pgdata, "postgresql.auto.conf");
  if (existsSync(automatic)) changeSettingsFile(automatic, removed);
}

/** Writes settings to pg_replica.conf without touching postgresql.auto.conf, which a running server may be writing. */
export function writeIncludedSettings(settings: SettingEdits, configFile: string): void {
  changeSettingsFile(join(dirname(configFile), "pg_replica.conf"), settings, head);
  editRawFile(configFile, (text) => {
    const isIncluded = splitLines(text ?? "").some((line) => includedOwnFile(line) === "pg_replica.conf");
    return appendLines(text ?? "", isIncluded ? [] : [includeLine]);
  });
}

/** Adds pg_replica's workers to the default in a new postgresql.conf. The value takes the place where an operator would edit it. */
export function reserveWorkers(configFile: string): void {
  editRawFile(configFile, (text) =>
    (text ?? "").replace(
      /^#(max_worker_processes = )(\d+)/m,
      (_, assignment: string, standard: string) => `${assignment}${Number(standard) + ownWorkers}`,
    ),
  );
}

/** Returns the contents of pg_replica.conf, by lower-case name. */
export function readNodeSettings(configDirectory: string): Map<string, string> {
  return parseSettings(readFileIfThere(join(configDirectory, "pg_replica.conf")) ?? "");
}

export interface SettingProblem {
  readonly name: string;
  readonly value: string;
  readonly why: string;
  /** The value to use instead. */
  readonly wanted: string;
}

/** The settings that `checkServerSettings` examines. */
export const checkedSettings = [
  "wal_level",
  "max_wal_senders",
  "max_replication_slots",
  "wal_log_hints",
  "data_checksums",
  "hot_standby",
  "listen_addresses",
  "shared_preload_libraries",
  "synchronous_standby_names",
] as const;

/** Returns the settings that would prevent this server from working as a member. */
export function checkServerSettings(settings: Readonly<Record<string, string>>): SettingProblem[] {
  const problems: SettingProblem[] = [];
  const value = (name: string) => settings[name] ?? "";
  const complain = (name: string, wanted: string, why: string) =>
    problems.push({ name, value: value(name), wanted, why });
  if (!["replica", "logical"].includes(value("wal_level").toLowerCase())) {
    complain("wal_level", "replica", "standbys require replica or logical");
  }
  for (const name of ["max_wal_senders", "max_replication_slots"]) {
    if (Number(value(name)) >= 10) continue;
    // Such a standby pauses recovery, or shuts down on PostgreSQL 13.
    const onStandbys = name === "max_wal_senders" ? "; a standby with a lower value stops replaying" : "";
    complain(name, "10", `each standby and each running clone needs one${onStandbys}`);
  }
  if (!parseBoolean(value("wal_log_hints")) && !parseBoolean(value("data_checksums"))) {
    complain("wal_log_hints", "on", "pg_rewind requires it or data checksums");
  }
  if (!parseBoolean(value("hot_standby"))) complain("hot_standby", "on", "the agent must be able to query a standby");
  if (isLocalOnly(value("listen_addresses"))) {
    complain("listen_addresses", "*", "the other members must reach this server");
  }
  const libraries = value("shared_preload_libraries");
  if (!namesLibrary(libraries)) {
    complain("shared_preload_libraries", withOwnLibrary(libraries), "the extension must be loaded at server start");
  }
  // Standbys get new names when they join, so a list left by another manager would eventually block all commits.
  if (!/^\s*$|\*|\bpg_replica_(\d|adopted)/.test(value("synchronous_standby_names"))) {
    const why = "no member uses these names, so commits would wait forever; see pg_replica.synchronous";
    complain("synchronous_standby_names", "", why);
  }
  return problems;
}

/** Whether a value of listen_addresses is one with which adoption makes the server listen on all addresses. */
export function isLocalOnly(addresses: string): boolean {
  return ["", "localhost", "127.0.0.1", "::1"].includes(addresses.trim());
}

/** Whether a value of shared_preload_libraries includes pg_replica. */
export function namesLibrary(libraries: string): boolean {
  return parseList(libraries).some((library) => /^(?:.*\/)?pg_replica(?:\.so)?$/.test(library));
}

/** Adds pg_replica to a value of shared_preload_libraries. It goes last, because some extensions must be loaded first. */
export function withOwnLibrary(libraries: string): string {
  return formatLibraries([...parseList(libraries), ...(namesLibrary(libraries) ? [] : ["pg_replica"])]);
}

export function formatLibraries(libraries: readonly string[]): string {
  const quoted = (name: string) => (/[\s,"]/.test(name) ? `"${name.replaceAll('"', '""')}"` : name);
  return libraries
    .filter((name) => name !== "")
    .map(quoted)
    .join(", ");
}

export interface Configured {
  readonly pgdata: string;
  readonly bindir: string;
  /** The path of postgresql.conf, if it is outside the data directory. */
  readonly configFile?: string | undefined;
}

/** Reads a setting with `postgres -C`, which needs only the configuration files. @throws ToolError */
export async function readSetting(options: Configured & { readonly name: string }): Promise<string> {
  const config = options.configFile === undefined ? [] : ["-c", `config_file=${options.configFile}`];
  // A copied configuration may name its source's data directory, whose postgresql.auto.conf would then be read.
  const place = options.name === "data_directory" ? [] : ["-c", `data_directory=${options.pgdata}`];
  // root may run postgres only if -C is the first option.
  // The server's lc_messages overrides the environment, and the messages parsed here must be in English.
  const args = ["-C", options.name, "-D", options.pgdata, ...config, ...place, "-c", "lc_messages=C"];
  const environment = { PG_REPLICA_DISABLE: "1" };
  // Standard error may carry log messages, such as one about a missing optional include.
  const output: string[] = [];
  const onOutput = (line: string) => void output.push(line);
  await runTool({ bindir: options.bindir, tool: "postgres", args, environment, cwd: options.pgdata, onOutput });
  return output.join("\n").trim();
}

/**
 * Reads a setting that `postgres -C` may not know, such as one of pg_replica's, without validating it. Returns "" if it is unset.
 * @throws ToolError
 */
export async function readOwnSetting(options: Configured & { readonly name: string }): Promise<string> {
  // A parameter of a library that is not loaded exists only if it is set.
  return readSetting(options).catch((error: unknown) => {
    if (error instanceof ToolError && /unrecognized configuration parameter/.test(error.message)) return "";
    throw error;
  });
}

/**
 * Returns the absolute path of the state directory. This also works while a rejoin has moved the data away.
 * @throws ToolError if the configuration cannot be read
 */
export async function readStateDirectory(options: Configured): Promise<string> {
  const named = await readOwnSetting({ ...options, name: "pg_replica.state_dir" });
  return resolve(options.pgdata, named === "" ? "pg_replica" : named);
}

/** Returns the configuration file that was named on the server's last command line, if any. */
export function lastConfigFile(pgdata: string): string | undefined {
  for (const directory of [pgdata, join(stagingPlace(pgdata), "staging")]) {
    // An unusable state directory is reported later, with its cause.
    if (!existsSync(directory)) continue;
    const started = readFileIfThere(join(directory, "postmaster.opts")) ?? "";
    const named = activeConfigFile(/"?(?:--config[-_]file=|config[-_]file=)([^"\n]+)"?/.exec(started)?.[1]?.trim());
    if (named !== undefined && existsSync(named)) return named;
  }
  return undefined;
}

export const hbaBegin = "# pg_replica: begin of managed lines";
export const hbaEnd = "# pg_replica: end of managed lines";

/**
 * Replaces the managed block of pg_hba.conf. A new block goes at the end, so that the operator's rules take precedence.
 * @returns whether the file changed, in which case the server must reload it
 */
export function ensureHbaLines(path: string, lines: readonly string[]): boolean {
  return editRawFile(path, (raw) => withHbaLines(raw ?? "", lines));
}

/** Applies the change that `ensureHbaLines` makes to raw text. @throws TypeError if the block is not terminated */
export function withHbaLines(raw: string, lines: readonly string[]): string {
  if (lines.some((line) => /[\n\r\0]/.test(line)))
    throw new TypeError("a pg_hba.conf entry cannot contain a line break");
  const block = lines.length === 0 ? [] : [hbaBegin, ...lines.map(toRaw), hbaEnd];
  const existing = splitLines(raw);
  const begin = existing.findIndex((line) => line.trim() === hbaBegin);
  if (begin < 0) return appendLines(raw, block);
  const end = existing.findIndex((line, index) => index > begin && line.trim() === hbaEnd);
  if (end < 0) throw new TypeError(`line ${begin + 1} of pg_hba.conf has no matching "${hbaEnd}"`);
  return appendLines(existing.slice(0, begin).join(""), block) + existing.slice(end + 1).join("");
}

/** The entries that admit the nodes from any address, and only with TLS. */
export function replicationRules(role: string, needsCertificate = true): [admit: string, reject: string] {
  return [
    `hostssl all,replication "${role}" all scram-sha-256${needsCertificate ? " clientcert=verify-ca" : ""}`,
    `hostnossl all,replication "${role}" all reject`,
  ];
}

/** Whether the file has a managed block. */
export function hasHbaLines(path: string): boolean {
  return (readRawFile(path) ?? "").includes(hbaBegin);
}

/** Clears the standby's upstream. The agent sets it again once it knows which primary the node may follow. */
export function clearPrimaryConninfo(pgdata: string): void {
  changeSettingsFile(join(pgdata, "postgresql.auto.conf"), { primary_conninfo: "", primary_slot_name: "" });
}

/** Returns a parameter's value in postgresql.auto.conf, or "" if it is not set there. */
export function writtenSetting(pgdata: string, name: string): string {
  return parseSettings(readFileIfThere(join(pgdata, "postgresql.auto.conf")) ?? "").get(name) ?? "";
}

/**
 * Removes the empty restore_command that a member, and therefore its backups, has in postgresql.auto.conf (see
 * `restore-command.ts`), so that the operator's own setting applies again.
 */
export function useOwnArchive(pgdata: string): void {
  const path = join(pgdata, "postgresql.auto.conf");
  if (existsSync(path) && writtenSetting(pgdata, "restore_command") === "") {
    changeSettingsFile(path, { restore_command: null });
  }
}

/** The supervisor, the control worker and the SQL worker. */
export const ownWorkers = 3;
