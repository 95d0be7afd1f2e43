/** Creates and runs clusters that only this user can reach: the upgrade's target, and the copies for checks. */
import { statSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { describeError } from "../../../control/errors.js";
import { oneRow } from "../../../postgres/client/connection.js";
import { readStartSettings } from "../../../postgres/config/start-settings.js";
import { changeSettings } from "../../../postgres/formats/config-file.js";
import { readControlFile } from "../../../postgres/formats/control-file.js";
import {
  assignments,
  isolation,
  noWorkers,
  readableLog,
  withSocketDirectory,
} from "../../../postgres/server/isolation.js";
import { ToolError } from "../../../postgres/server/tools.js";
import { readText } from "../../../storage/limited-read.js";
import { UpgradeError } from "./errors.js";
import type { LiveServer } from "./live-server.js";
import { lockSettings } from "./lock-limit.js";
import { originSettings } from "./origins.js";
import type { NodeFiles } from "./types.js";
import { endWorkers, runUpgradeTool, type ToolContext } from "./workers.js";

/** What initdb must be told for a cluster that pg_upgrade accepts as the target. */
export interface Origin {
  readonly superuser: string;
  readonly encoding: string;
  readonly collate: string;
  readonly ctype: string;
}

/** Up to PostgreSQL 15, template1 must match. Later versions copy the locale and its provider themselves. */
export function readOrigin(server: LiveServer): Promise<Origin> {
  const sql = `SELECT pg_get_userbyid(10) AS superuser, pg_encoding_to_char(encoding) AS encoding, datcollate AS collate,
    datctype AS ctype FROM pg_database ORDER BY datname <> 'template1' LIMIT 1`;
  return server.session(null, (client) => oneRow<Origin>(client, sql));
}

export interface Cluster {
  readonly pgdata: string;
  readonly bindir: string;
}

/** The settings that a scratch server does not take from the live one. `tryStart` adds those that can make a start fail. */
const withheldSettings = [
  // Its files, sockets and logs.
  /^(?:data_directory|(?:config|hba|ident|hosts|external_pid)_file|stats_temp_directory|unix_socket_.*|bonjour|ssl)$/,
  /^(?:logging_collector|log_destination|log_min_messages|log_error_verbosity|lc_messages|client_encoding)$/,
  // Its archive and its part in the cluster.
  /^(?:archive_|restore_command|recovery_|primary_|pg_replica\.|wal_keep_size|summarize_wal)/,
  /^(?:synchronous_standby_names|synchronized_standby_slots|sync_replication_slots)$/,
  // The memory that it occupies.
  /^(?:shared_buffers|min_dynamic_shared_memory)$/,
];

/** Runs initdb so that the result matches `model`, and gives it the model's configuration. */
export async function createCluster(
  context: ToolContext,
  { pgdata, bindir, major }: Cluster & { readonly major: number },
  model: NodeFiles,
  origin: Origin,
): Promise<void> {
  const control = readControlFile(model.pgdata);
  await runUpgradeTool(context, bindir, "initdb", [
    `--pgdata=${pgdata}`,
    `--username=${origin.superuser}`,
    "--auth=trust",
    "--no-sync",
    `--encoding=${origin.encoding}`,
    `--lc-collate=${origin.collate}`,
    `--lc-ctype=${origin.ctype}`,
    `--wal-segsize=${control.walSegmentBytes / 2 ** 20}`,
    ...(control.dataChecksums ? ["--data-checksums"] : major >= 18 ? ["--no-data-checksums"] : []),
    ...(statSync(model.pgdata).mode & 0o050 ? ["--allow-group-access"] : []),
  ]);
  const { values } = await readStartSettings(model);
  const isKept = (name: string) => !withheldSettings.some((pattern) => pattern.test(name));
  const tlsFiles = [...new Map([["ssl_cert_file", "server.crt"], ["ssl_key_file", "server.key"], ...values])]
    .filter(([name, path]) => /^ssl_.*_(?:file|dir)$/.test(name) && path !== "")
    .map(([name, path]) => [name, resolve(model.pgdata, path)]);
  const settings = {
    ...Object.fromEntries([...values].filter(([name]) => isKept(name))),
    ...Object.fromEntries(tlsFiles),
    ...originSettings(major, values),
    // A standby takes its least values from the pg_control that this server writes.
    ...Object.fromEntries(Object.entries(control.limits).map(([name, value]) => [name, String(value)])),
    ...lockSettings(major, values, control.limits.max_locks_per_transaction),
    listen_addresses: "",
    huge_pages: "off",
    log_line_prefix: "",
  };
  const file = join(pgdata, "postgresql.conf");
  await writeFile(file, changeSettings(await readText(file), settings));
}

export const quietSettings = assignments({ ...isolation, ...noWorkers, ...readableLog });
/** The schema of pg_replica has a reserved name. */
export const restoreSettings = [...quietSettings, "allow_system_table_mods=on"];

/** Both pg_upgrade and pg_ctl put paths and options in shell commands without escaping them. */
export function isShellSafe(text: string): boolean {
  return !/["'$`\\\n]/.test(text);
}

export function serverOptions(settings: readonly string[]): string {
  const unsafe = settings.find((setting) => !isShellSafe(setting));
  if (unsafe !== undefined) throw new Error(`pg_upgrade cannot pass on the setting ${unsafe}`);
  return settings.map((setting) => `-c '${setting}'`).join(" ");
}

/**
 * Starts the cluster as pg_upgrade would, and stops it after `use`, which gets the options that connect to it.
 * @throws Error with the server's own reason if it does not start
 */
export function withScratchServer<T>(
  context: ToolContext,
  { pgdata, bindir, superuser }: Cluster & { readonly superuser: string },
  settings: readonly string[],
  use: (connection: readonly string[]) => Promise<T>,
): Promise<T> {
  return withSocketDirectory(async (sockets) => {
    const log = join(sockets, "log");
    const all = [...restoreSettings, "fsync=off", "port=5432", `unix_socket_directories=${sockets}`, ...settings];
    try {
      const args = ["-D", pgdata, "-l", log, "-w", "-o", `-b ${serverOptions(all)}`, "start"];
      await runUpgradeTool(context, bindir, "pg_ctl", args).catch(async (error: unknown) => {
        if (!(error instanceof ToolError)) throw error;
        const lines = (await readText(log).catch(() => "")).split("\n");
        const reasons = lines.filter((line) =>
          /^(?:postgres: |FATAL|CONTEXT|DETAIL|LOG: +(?:invalid|could not))/.test(line),
        );
        throw reasons.length === 0 ? error : new Error(reasons.join("; ").replace(/\b[A-Z]+: {2}/g, ""));
      });
      return await use([`--host=${sockets}`, "--port=5432", `--username=${superuser}`]);
    } finally {
      await endWorkers(context.root);
    }
  });
}

/**
 * Starts and stops a cluster from `createCluster` with the node's access rules and TLS files as well.
 * @param isAlone true if the node's own server is down, which leaves its memory to this one
 * @throws UpgradeError
 */
export async function tryStart(
  context: ToolContext,
  cluster: Cluster & { readonly superuser: string; readonly major: number },
  node: NodeFiles,
  isAlone: boolean,
): Promise<void> {
  const { values } = await readStartSettings(node);
  const rules = Object.entries({ hba_file: "pg_hba.conf", ident_file: "pg_ident.conf" }).map(
    ([name, file]) => `${name}=${resolve(node.pgdata, values.get(name) ?? resolve(dirname(node.configFile), file))}`,
  );
  const names = [
    // That command may ask a person.
    ...(values.get("ssl_passphrase_command") ? [] : ["ssl"]),
    ...(isAlone ? ["shared_buffers", "min_dynamic_shared_memory", "huge_pages"] : []),
  ];
  const settings = names.flatMap((name) => (values.has(name) ? `${name}=${values.get(name)}` : []));
  await withScratchServer(context, cluster, [...rules, ...settings], async () => undefined).catch((error: unknown) => {
    const message = `PostgreSQL ${cluster.major} does not start on this node: ${describeError(error)}`;
    const hint =
      "Install what is missing for the new version, or change the configuration so that both versions accept it.";
    throw new UpgradeError("pg-upgrade", message, hint);
  });
}
