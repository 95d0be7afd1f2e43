/**
 * `pg_replica supervise`: a minimal service manager. This file checks the options and turns them into a plan for
 * pg_replica_supervise (extension/supervise.c), so that no JavaScript runtime has to stay in memory.
 */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { accessSync, constants, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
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
/** As AGENT_GRACE_MS in extension/supervise.c. */
const agentGraceMs = 1000;

/** Returns the words to put before a pg_replica command that supervises, so that the command can exit. */
export function superviseLauncher(bindir: string): string[] {
  const loop = findHelperProgram(loopName, bindir);
  return loop === null ? [] : [loop];
}

/**
 * Resolves with this process's exit code, at once if its parent takes over.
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
  // Node.js has this from 22.15 on, and aborts if it fails.
  accessSync(loop, constants.X_OK);
  (process as { execve?: (file: string, args: string[], env: object) => never }).execve?.(
    loop,
    [loop, "--plan", ...plan],
    process.env,
  );
  return runAsChild(loop, plan);
}

function planOf({ pgdata, bindir, configFile, restartDelayMs, logFile, self }: SuperviseOptions): string[] {
  const config = configFile === undefined ? [] : [configOption(configFile)];
  const prepare = ["prepare", "-D", pgdata, "--bindir", bindir, ...config];
  const server = ["-D", pgdata, ...config];
  const lists = [self, prepare, server].flatMap((list) => [String(list.length), ...list]);
  return [pgdata, bindir, logFile ?? "", String(restartDelayMs), ...lists];
}

async function runAsChild(loop: string, plan: readonly string[]): Promise<number> {
  let isStopping = false;
  for (const signal of ["SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP"] as const) {
    process.on(signal, () => {
      isStopping ||= signal !== "SIGHUP";
      child.kill(signal);
    });
  }
  const child = spawn(loop, ["--child", ...plan], { stdio: ["ignore", "inherit", "inherit"] });
  const [status] = (await once(child, "exit")) as [number | null];
  // The child cannot see that this process is the main one of a container with an init process.
  if (isStopping && process.ppid === 1) await sleep(agentGraceMs);
  // A signal ends the child only before it has started anything.
  return status ?? (isStopping ? exitCodes.done : exitCodes.failed);
}
