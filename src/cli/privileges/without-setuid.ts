/**
 * Child processes that stand in for setuid() where Node.js refuses that call. Node.js 20 does so whenever it uses the system's
 * libuv in version 1.45 or later, as on Debian 13 (CVE-2024-22017).
 */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { fstatSync } from "node:fs";
import { Socket } from "node:net";
import { constants } from "node:os";
import { resolve } from "node:path";
import type { Writable } from "node:stream";
import { json } from "node:stream/consumers";
import { CliError, describeError, exitCodes } from "../errors.js";
import { lastingProgram } from "../run.js";
import { type Account, groupsOf } from "./accounts.js";

export type Access = "read" | "write";

/** Says that descriptor 3 has the result of the parent's `readAsRoot`. */
const handoverVariable = "PG_REPLICA_HANDOVER";
let handover: string | null = null;

/** Call as root. */
export function canSetUser(): boolean {
  try {
    process.seteuid?.(0);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ERR_INVALID_STATE") return false;
    throw error;
  }
}

/** The words that make a command run as the account. The command keeps the process ID. */
export function runnerFor(account: Account): string[] {
  const { uid, gid, home, name } = account;
  const ids = [`--reuid=${uid}`, `--regid=${gid}`, `--groups=${groupsOf(account).join(",")}`];
  return ["setpriv", ...ids, "env", `HOME=${home}`, `USER=${name}`, `LOGNAME=${name}`];
}

/**
 * Resolves with the result of `read`, which must be plain data. After `restartAs`, it resolves with the parent's result instead,
 * because the files may be root's own, or pipes that are now empty. A command can call this once.
 */
export async function readAsRoot<T>(read: () => Promise<T>): Promise<T> {
  const isRestarted = process.env[handoverVariable] !== undefined;
  delete process.env[handoverVariable];
  const value = isRestarted ? ((await json(new Socket({ fd: 3, writable: false }))) as T) : await read();
  handover = JSON.stringify(value);
  return value;
}

/** Runs this process's command from its beginning as the account. Passes signals on to it, and exits as it does. */
export async function restartAs(account: Account): Promise<never> {
  const [runner = "", ...options] = runnerFor(account);
  const child = spawn(runner, ["--pdeathsig=TERM", ...options, ...lastingProgram(), ...process.argv.slice(2)], {
    stdio: ["inherit", "inherit", "inherit", handover === null ? "ignore" : "pipe"],
    env: { ...process.env, [handoverVariable]: handover === null ? undefined : "1" },
  });
  (child.stdio[3] as Writable | null)?.on("error", () => undefined).end(handover);
  for (const signal of ["SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP"] as const)
    process.on(signal, () => child.kill(signal));
  const [status, signal] = (await once(child, "exit").catch((error: unknown) => {
    const message = `could not run ${runner} to become user "${account.name}": ${describeError(error)}`;
    throw new CliError("not-installed", message, "Install util-linux, or run this command as that user.");
  })) as [number | null, NodeJS.Signals | null];
  process.exit(signal === null ? (status ?? exitCodes.failed) : 128 + constants.signals[signal]);
}

/**
 * Checks that the account can itself open the file that root has opened, or write to that directory. The child reports which
 * file it has found, so replacing the path meanwhile gains nothing.
 * @throws EACCES
 */
export function requireAccess(account: Account, path: string, fd: number, access: Access): void {
  const [runner = "", ...options] = runnerFor(account);
  const script =
    access === "read" ? 'exec <"$0" && stat -Lc %d:%i /dev/stdin' : 'cd -P "$0" && test -w . && stat -c %d:%i .';
  const { stdout } = spawnSync(runner, [...options, "sh", "-c", script, resolve(path)], { encoding: "utf8" });
  const { dev, ino } = fstatSync(fd, { bigint: true });
  if (stdout === `${dev}:${ino}\n`) return;
  const details = { code: "EACCES", errno: -constants.errno.EACCES, syscall: "open", path };
  throw Object.assign(new Error(`EACCES: permission denied, open '${path}'`), details);
}
