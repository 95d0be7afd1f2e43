/**
 * Creates the database of a new cluster, and runs the init scripts on it. It becomes a node only after they have all succeeded.
 * A database on which they were interrupted is discarded, so the cluster has the effect of each script exactly once.
 */

import { spawnSync } from "node:child_process";
import { existsSync, readdirSync, readlinkSync, renameSync, unlinkSync } from "node:fs";
import { dirname, join } from "node:path";
import { credentialsDirectory } from "../../agent/adapters/provisioning/files.js";
import { initCluster } from "../../postgres/bootstrap/init.js";
import { startSizing } from "../../postgres/config/memory-sizing.js";
import { readSetting, reserveWorkers } from "../../postgres/config/settings.js";
import { appendLines, changeSettingsFile, editRawFile } from "../../postgres/formats/config-file.js";
import { readControlFile } from "../../postgres/formats/control-file.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { emptyDirectory, type Ground, removeTreeSync } from "../../storage/deletion.js";
import {
  fsyncDirectory,
  markDurably,
  removeFileDurably,
  removeFileSync,
  replaceFileDurably,
} from "../../storage/durable-file.js";
import { CliError, exitCodes } from "../errors.js";
import { serverMajor } from "../node/preconditions.js";
import type { Terminal } from "../output/terminal.js";
import { moveWal, requireUsableWalDirectory } from "../setup/wal-directory.js";
import type { Container, NewDatabase } from "./environment.js";
import { includeArguments } from "./server-arguments.js";

/**
 * The file that marks an unfinished database. It is inside the directory, so that a database that an operator puts in
 * its place is never mistaken for ours.
 */
export const unfinishedMark = (pgdata: string) => join(pgdata, "setup.unfinished");
/** Where the data directory is before it has that mark, and while it is being deleted. */
const scratchDirectory = (pgdata: string) => `${pgdata}.unfinished`;

/** @throws CliError */
export function requirePassword({ password, authMethod }: NewDatabase): void {
  if (password !== "" || authMethod === "trust") return;
  const hint = "Set it or POSTGRES_PASSWORD_FILE. POSTGRES_HOST_AUTH_METHOD=trust admits anyone without a password.";
  throw new CliError("no-password", "a new database needs POSTGRES_PASSWORD", hint);
}

/** Leaves a stopped database that `finishDatabase` must complete. @param scriptRunner see packaging/container/init-scripts.sh */
export async function createDatabase(container: Container, scriptRunner: string, terminal: Terminal): Promise<void> {
  const { plan, database } = container;
  const { pgdata, waldir } = plan;
  if (waldir !== undefined) requireUsableWalDirectory(pgdata, waldir);
  await runInitdb(container, terminal);
  if (waldir !== undefined) await moveWal(pgdata, waldir);
  const configFile = join(pgdata, "postgresql.conf");
  reserveWorkers(configFile);
  changeSettingsFile(configFile, { max_wal_senders: "16", max_replication_slots: "16" });
  includeArguments(pgdata);
  if (plan.memorySizing !== false) await startSizing(pgdata);
  const method = database.authMethod || (await readSetting({ ...plan, name: "password_encryption" }));
  if (method === "trust") terminal.note("warning: anyone who reaches the server's port can log in without a password");
  editRawFile(join(pgdata, "pg_hba.conf"), (text) => appendLines(text ?? "", [`hostssl all all all ${method}`]));
  runScripts(container, scriptRunner);
}

export function finishDatabase(pgdata: string): void {
  removeFileDurably(unfinishedMark(pgdata));
}

async function runInitdb({ plan: { pgdata, bindir }, database }: Container, terminal: Terminal): Promise<void> {
  const { superuser, password, initdbArguments } = database;
  const scratch = scratchDirectory(pgdata);
  const passwordFile = password === "" ? undefined : join(credentialsDirectory, "initdb.password");
  if (passwordFile !== undefined) replaceFileDurably(passwordFile, `${password}\n`);
  try {
    const args = ["--auth-local=trust", "--auth-host=trust", ...initdbArguments];
    const major = await serverMajor(bindir);
    const output = await initCluster({ pgdata: scratch, bindir, major, superuser, passwordFile, args });
    // Show only the start of initdb's output. The rest names a directory that is about to be renamed.
    const end = output.findIndex((line) => /^(creating|fixing permissions)/.test(line));
    terminal.note(output.slice(0, end).join("\n"));
  } finally {
    if (passwordFile !== undefined) unlinkSync(passwordFile);
  }
  markDurably(unfinishedMark(scratch));
  renameSync(scratch, pgdata);
  fsyncDirectory(dirname(pgdata));
}

function runScripts({ plan: { pgdata, bindir }, database }: Container, scriptRunner: string): void {
  const env = {
    ...process.env,
    PATH: `${bindir}:${process.env.PATH}`,
    PGDATA: pgdata,
    PGPASSWORD: process.env.PG_REPLICA_SCRIPT_PASSWORD || database.password,
    POSTGRES_USER: database.superuser,
    POSTGRES_DB: database.name,
    PG_REPLICA_DISABLE: "1",
  };
  const { status, error } = spawnSync(scriptRunner, [], { env, stdio: ["ignore", "inherit", "inherit"] });
  if (error !== undefined) throw error;
  // Also require a clean shutdown. A sourced script that calls "exit 0" ends the runner with the server still running.
  if (status !== 0 || readControlFile(pgdata).state !== "shut down") {
    const hint = "Correct it and start the container again. All scripts then run on a new database.";
    throw new CliError("init-failed", "an init script or the server for it failed; see above", hint, exitCodes.failed);
  }
  // Remove postmaster.opts, or the checks would mistake the temporary server's options for those of the next start.
  removeFileSync(join(pgdata, "postmaster.opts"));
}

/** Deletes what an interrupted `createDatabase` has left, including its WAL and tablespaces. */
export function discardUnfinished(pgdata: string, terminal: Terminal, ground: Ground = "own"): void {
  const scratch = scratchDirectory(pgdata);
  remove(scratch, ground);
  if (!existsSync(unfinishedMark(pgdata))) return;
  terminal.note("the initialization of the database did not finish; discarding it");
  renameSync(pgdata, scratch);
  fsyncDirectory(dirname(pgdata));
  remove(scratch, ground);
}

function remove(directory: string, ground: Ground): void {
  if (!existsSync(directory)) return;
  const linksIn = (path: string) =>
    (existsSync(path) ? readdirSync(path, { withFileTypes: true }) : []).filter((entry) => entry.isSymbolicLink());
  for (const { name } of linksIn(directory)) {
    if (name === "pg_wal" || name === "pg_wal.new") emptyDirectory(readlinkSync(join(directory, name)), ground);
  }
  for (const { name } of linksIn(join(directory, "pg_tblspc"))) {
    const place = join(directory, "pg_tblspc", name);
    const own = (existsSync(place) ? readdirSync(place) : []).filter((entry) =>
      entry.startsWith(`PG_${dataMajor(directory)}_`),
    );
    for (const entry of own) removeTreeSync(join(place, entry), ground);
  }
  removeTreeSync(directory, ground);
}
