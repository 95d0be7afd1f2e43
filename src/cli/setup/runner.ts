/** Starts and stops one service: through systemd, or as a background process on a machine without it. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, existsSync, fchownSync, openSync, writeFileSync } from "node:fs";
import { readFileIfThere } from "../../storage/durable-file.js";
import { waitUntil } from "../client/wait-until.js";
import { cleanEnvironment, queryProgram, runSystemCommand, serverAccount } from "./host.js";

export interface Runner {
  isActive(): boolean;
  /** Does nothing if the service is running. */
  start(): Promise<void>;
  /** Resolves when the service has ended. */
  stop(): Promise<void>;
  reload(): void;
}

export function hasSystemd(): boolean {
  return existsSync("/run/systemd/system");
}

export function unitRunner(unit: string, ...startFlags: string[]): Runner {
  return {
    isActive: () => /=(activ|reloading)/.test(queryProgram("systemctl", "show", "--property=ActiveState", unit) ?? ""),
    start: async () => runSystemCommand("systemctl", "start", ...startFlags, unit),
    stop: async () => runSystemCommand("systemctl", "stop", unit),
    reload: () => runSystemCommand("systemctl", "reload", unit),
  };
}

export interface ProcessOptions {
  /** The last word identifies the process, because its ID may have been reused. */
  readonly command: readonly string[];
  readonly pidFile: string;
  readonly logFile: string;
  /** True if the command gives up root by itself. */
  readonly startsAsRoot: boolean;
  /** The process is killed if it has not ended by then. */
  readonly stopTimeoutMs: number;
}

export function processRunner(options: ProcessOptions): Runner {
  const runningPid = () => {
    const pid = Number(readFileIfThere(options.pidFile));
    return readFileIfThere(`/proc/${pid}/cmdline`)?.includes(`\0${options.command.at(-1)}\0`) ? pid : null;
  };
  const send = (signal: NodeJS.Signals) => {
    const pid = runningPid();
    if (pid !== null) process.kill(pid, signal);
  };
  return {
    isActive: () => runningPid() !== null,
    async start() {
      if (runningPid() === null) await spawnDetached(options);
    },
    async stop() {
      for (const signal of ["SIGTERM", "SIGKILL"] as const) {
        send(signal);
        await waitUntil(options.stopTimeoutMs, 50, () => runningPid() === null);
      }
    },
    reload: () => send("SIGHUP"),
  };
}

async function spawnDetached({ command, pidFile, logFile, startsAsRoot }: ProcessOptions): Promise<void> {
  const { uid, gid } = serverAccount();
  const [program = "", ...args] = command;
  const log = openSync(logFile, "a", 0o600);
  try {
    fchownSync(log, uid, gid);
    const options = { cwd: "/", env: cleanEnvironment(), detached: true, ...(!startsAsRoot && { uid, gid }) };
    const child = spawn(program, args, { ...options, stdio: ["ignore", log, log] });
    await once(child, "spawn");
    writeFileSync(pidFile, `${child.pid}\n`);
    child.unref();
  } finally {
    closeSync(log);
  }
}
