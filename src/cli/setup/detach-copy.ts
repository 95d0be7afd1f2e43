/** Removes from a stopped copy of a node everything that would reach its original. Every step can be repeated. */

import { existsSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import pg from "pg";
import { shellSettings } from "../../control/config/hooks.js";
import { databaseOf } from "../../postgres/client/conninfo.js";
import { parameterFile } from "../../postgres/config/render.js";
import { writeNodeConfiguration } from "../../postgres/config/settings.js";
import { parseList, readStartSettings } from "../../postgres/config/start-settings.js";
import { changeSettingsFile, parseSettings } from "../../postgres/formats/config-file.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { parkingPlace } from "../../postgres/replication/marker.js";
import { detachSubscriptionsSql } from "../../postgres/replication/subscriptions.js";
import { noJobs, stopOldCronJobsSql, withSocketDirectory } from "../../postgres/server/isolation.js";
import { isolatedServer, runSingleUserSql, runTool, type SingleUser, ToolError } from "../../postgres/server/tools.js";
import { forgetChosenTimeline } from "../../postgres/wal/chosen-timeline.js";
import { emptyDirectory } from "../../storage/deletion.js";
import {
  markDurably,
  readFileIfThere,
  removeFileDurably,
  replaceFileDurably,
  restrictFile,
} from "../../storage/durable-file.js";
import type { Terminal } from "../output/terminal.js";
import type { LocalNode } from "./local-node.js";

/** The settings that run the operator's programs and jobs, with the values that turn them off. An empty archive_command keeps all WAL. */
export const commands: Readonly<Record<string, string>> = {
  archive_command: ":",
  archive_library: "",
  archive_cleanup_command: "",
  recovery_end_command: "",
  restore_command: "",
  ...Object.fromEntries(shellSettings.map((name) => [name, ""])),
  ...noJobs,
};

/** The entries of the state directory that describe the copy itself. */
export const keptByCopy = ["detaching", "bindir"];

/** The settings that describe the node's place in the original cluster. */
const memberSettings =
  /^(pg_replica\.(tags|clone_from|required_standbys|reload_generation)|primary_(conninfo|slot_name)|synchron(ous_standby_names|ized_standby_slots)|recovery_(min_apply_delay|target\w*))$/;

export async function detachConfiguration(node: LocalNode, terminal: Terminal): Promise<void> {
  const { configFile } = node;
  const own = join(dirname(configFile), "pg_replica.conf");
  // Move the cluster's parameters into the node's own file, because the new cluster's first configuration would replace
  // them.
  const shared = parseSettings(readFileIfThere(parameterFile(configFile)) ?? "");
  if (existsSync(own)) restrictFile(own, 0o070);
  changeSettingsFile(own, Object.fromEntries(shared));
  removeFileDurably(parameterFile(configFile));
  // Remove the saved settings, because the fallback after a failed start would restore the original's archive_command.
  for (const name of ["pgsql_tmp.pg_replica.state", "pg_replica.cluster.state"])
    removeFileDurably(join(dirname(configFile), name));
  await turnOffCommands(node, terminal);
}

function hasCron(values: ReadonlyMap<string, string>): boolean {
  const libraries = parseList(values.get("shared_preload_libraries") ?? "");
  return libraries.some((library) => basename(library, ".so") === "pg_cron");
}

/** Returns those of `commands` that are on. Only pg_cron runs without being set. */
function activeCommands(values: ReadonlyMap<string, string>): Record<string, string> {
  const isOn = (name: string, off: string) =>
    values.get(name) ? values.get(name) !== off : hasCron(values) && name in noJobs;
  return Object.fromEntries(Object.entries(commands).filter(([name, off]) => isOn(name, off)));
}

/** Turns off `commands`, also where an included file sets them, and removes `memberSettings`. */
export async function turnOffCommands(
  node: Pick<LocalNode, "pgdata" | "configFile" | "settings">,
  terminal: Terminal,
): Promise<void> {
  const { pgdata, configFile } = node;
  const automatic = join(pgdata, "postgresql.auto.conf");
  for (const file of [configFile, join(dirname(configFile), "pg_replica.conf"), automatic]) {
    const edits = [...parseSettings(readFileIfThere(file) ?? "").keys()]
      .filter((name) => name in commands || memberSettings.test(name))
      .map((name) => [name, file === automatic ? null : (commands[name] ?? null)]);
    if (edits.length > 0) changeSettingsFile(file, Object.fromEntries(edits));
  }
  const stillActive = async () => activeCommands((await readStartSettings(node)).values);
  const before = activeCommands(node.settings);
  writeNodeConfiguration(pgdata, { ...before, ...(await stillActive()) }, configFile);
  // Turn off the rest in postgresql.auto.conf, which is the only file that overrides a container's arguments.
  changeSettingsFile(automatic, await stillActive());
  if (Object.keys(before).length > 0) terminal.note(`turned off ${Object.keys(before).join(", ")}`);
}

const replaySettings = ["restore_command=false", "recovery_min_apply_delay=0", "hot_standby=off"];

/**
 * Before PostgreSQL 15, single-user mode does not load the library that corrects replay (docs/internals/leftover-files.md). So a
 * server first replays the WAL once, and exits at its end because it has not found its target.
 */
async function replayWithLibrary(copy: SingleUser): Promise<void> {
  // Restore postmaster.opts afterwards. The server overwrites it, and later steps would mistake its options for the
  // node's.
  const startOptions = join(copy.pgdata, "postmaster.opts");
  const ofLastStart = readFileIfThere(startOptions) ?? "";
  await withSocketDirectory(async (sockets) => {
    await replayUntil(copy, sockets, "recovery_target_name=pg_replica: the end of the WAL");
    // Replay again to make a restartpoint, which only a shutdown at a target does. Without it, single-user mode would
    // repeat a database's copy.
    await replayUntil(copy, sockets, "recovery_target=immediate");
  }).finally(() => replaceFileDurably(startOptions, ofLastStart));
}

/** Runs a server that admits no client. */
async function replayUntil(copy: SingleUser, sockets: string, target: string): Promise<void> {
  const settings = [
    ...replaySettings,
    target,
    "recovery_target_action=shutdown",
    "shared_preload_libraries=pg_replica",
    `unix_socket_directories="${sockets}"`,
    "unix_socket_group=",
    `external_pid_file=${join(sockets, "pid")}`,
  ];
  try {
    await runTool(isolatedServer(copy, settings));
  } catch (error) {
    const lines = error instanceof ToolError ? error.lastLines : [];
    if (!lines.some((line) => line.includes("recovery ended before configured recovery target"))) throw error;
  }
}

/** Replays the copy's WAL in single-user mode, in which no archiver, subscription or background worker runs. */
export async function detachDatabase(
  node: Pick<LocalNode, "pgdata" | "configFile" | "settings" | "advertiseDsn">,
  bindir: string,
): Promise<void> {
  const { pgdata, configFile } = node;
  // Drop all slots. Their consumers stay with the original, so the slots would retain WAL forever.
  emptyDirectory(join(pgdata, "pg_replslot"), "asked");
  // Request archive recovery, because crash recovery would not follow a standby's last timeline switch.
  markDurably(join(pgdata, "recovery.signal"));
  for (const name of ["standby.signal", "postmaster.pid"]) removeFileDurably(join(pgdata, name));
  const major = dataMajor(pgdata) ?? 0;
  if (major < 15) await replayWithLibrary({ pgdata, configFile, bindir });
  const replicator = pg.escapeLiteral(node.settings.get("pg_replica.replication_user") ?? "");
  const settings = [...replaySettings, "default_transaction_read_only=off", "search_path=pg_catalog"];
  const copy = { pgdata, configFile, bindir, settings };
  await runSingleUserSql({
    ...copy,
    database: databaseOf(node.advertiseDsn),
    statements: [
      detachSubscriptionsSql(major),
      // Delete the original's marker, which would outrank the new cluster's tokens.
      "DELETE FROM pg_description WHERE classoid = 'pg_proc'::regclass AND objoid = to_regprocedure('pg_replica._mark(text)')",
      `DELETE FROM ${parkingPlace}`,
      `UPDATE pg_authid SET rolpassword = NULL WHERE NOT rolsuper AND (rolname = ${replicator} OR rolname ~ '^pgreplica_pooler_')`,
    ],
  });
  if (hasCron(node.settings)) {
    const database = node.settings.get("cron.database_name") ?? "postgres";
    await runSingleUserSql({ ...copy, database, statements: [stopOldCronJobsSql] }).catch((error: unknown) => {
      // Without its database, pg_cron has no jobs.
      const lines = error instanceof ToolError ? error.lastLines : [];
      if (!lines.some((line) => /database ".*" does not exist/.test(line))) throw error;
    });
  }
  forgetChosenTimeline(pgdata);
}
