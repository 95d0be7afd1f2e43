/**
 * `pg_replica supervise`: a minimal service manager. This file checks the options and turns them into a plan for
 * pg_replica_supervise (extension/supervise.c), so that no JavaScript runtime has to stay in memory.
 */

import assert from "node:assert/strict";
import { accessSync, constants, writeFileSync } from "node:fs";
import { findHelperProgram } from "../../postgres/client/libpq.js";
import { activeConfigFile } from "../../postgres/config/active-file.js";
import { startConfigFile } from "../../postgres/prepare/saved-node.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { CliError, exitCodes } from "../errors.js";
import { configOption } from "../node/node-options.js";
import { fitAdopted } from "./machine.js";

export interface SuperviseOptions {
  readonly pgdata: string;
  readonly bindir: string;
  /** The path of postgresql.conf if it is outside PGDATA. Defaults to the path used at the server's last start. */
  readonly configFile?: string | undefined;
  readonly restartDelayMs: number;
  /** The log file of the server and this supervisor, or null for standard error. */
  readonly logFile: string | null;
  /** The executable and leading arguments with which to run `prepare`. */
  readonly self: readonly string[];
}

const loopName = "pg_replica_supervise";

/** Returns the words to put before a pg_replica command that supervises, so that the command can exit. */
export function superviseLauncher(bindir: string): string[] {
  const loop = findHelperProgram(loopName, bindir);
  return loop === null ? [] : [loop];
}

/**
 * Replaces this process with the supervisor. If the parent is the supervisor, gives it the plan and resolves with the exit code.
 * @throws CliError if a server is already running, because two supervisors would compete to restart it
 */
export async function supervise(options: SuperviseOptions): Promise<number> {
  if (isServerRunning(options.pgdata)) {
    throw new CliError("running", `a server is already running in ${options.pgdata}`, "Stop it and its service first.");
  }
  const named = activeConfigFile(options.configFile ?? startConfigFile(options.pgdata));
  await fitAdopted(options.pgdata, named, (text) => void process.stderr.write(`${text}\n`));
  const plan = planOf({ ...options, configFile: activeConfigFile(named) });
  const [launcher, fd] = (process.env.PG_REPLICA_PLAN ?? "").split(":").map(Number);
  if (launcher === process.ppid && fd !== undefined) {
    writeFileSync(fd, plan.map((word) => `${word}\0`).join(""));
    return exitCodes.done;
  }
  const [loop] = superviseLauncher(options.bindir);
  if (loop === undefined) {
    throw new CliError(
      "not-installed",
      `could not find program "${loopName}" in ${options.bindir}`,
      'Install this release of pg_replica for that server, for example with "pg_replica install-extension".',
    );
  }
  // A failed execve would also print a warning that the function is experimental.
  accessSync(loop, constants.X_OK);
  assert(process.execve);
  return process.execve(loop, [loop, "--plan", ...plan], process.env);
}

function planOf({ pgdata, bindir, configFile, restartDelayMs, logFile, self }: SuperviseOptions): string[] {
  const config = configFile === undefined ? [] : [configOption(configFile)];
  const prepare = ["prepare", "-D", pgdata, "--bindir", bindir, ...config];
  const server = ["-D", pgdata, ...config];
  const lists = [self, prepare, server].flatMap((list) => [String(list.length), ...list]);
  return [pgdata, bindir, logFile ?? "", String(restartDelayMs), ...lists];
}
