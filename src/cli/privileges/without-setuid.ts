/**
 * Child processes that stand in for setuid() where Node.js refuses that call. Node.js 20 does so whenever it uses the system's
 * libuv in version 1.45 or later, as on Debian 13 (CVE-2024-22017).
 */
import { spawnSync } from "node:child_process";
import { constants } from "node:os";
import { CliError, describeError, exitCodes } from "../errors.js";
import { lastingProgram } from "../run.js";
import { type Account, groupsOf } from "./accounts.js";

export type Access = "read" | "write";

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

/** Runs this process's command from its beginning as the account, and exits as that does. */
export function restartAs(account: Account): never {
  const [runner = "", ...options] = runnerFor(account);
  const command = [...lastingProgram(), ...process.argv.slice(2)];
  // The terminal sends this signal to the child too, which may need time to clean up. Any other reaches it through --pdeathsig.
  process.on("SIGINT", () => undefined);
  const { status, signal, error } = spawnSync(runner, ["--pdeathsig=TERM", ...options, ...command], {
    stdio: "inherit",
  });
  if (error !== undefined) {
    const message = `could not run ${runner} to become user "${account.name}": ${describeError(error)}`;
    throw new CliError("not-installed", message, "Install util-linux, or run this command as that user.");
  }
  process.exit(signal === null ? (status ?? exitCodes.failed) : 128 + constants.signals[signal]);
}

/**
 * Checks that the account can reach the file that root has opened, by that path, and may use it. Both tests concern the open
 * file, so replacing the path meanwhile gains nothing.
 * @throws EACCES
 */
export function requireAccess(account: Account, path: string, fd: number, access: Access): void {
  const [runner = "", ...options] = runnerFor(account);
  const script = `test "$0" -ef /proc/self/fd/3 && test ${access === "read" ? "-r" : "-w"} /proc/self/fd/3`;
  const { status } = spawnSync(runner, [...options, "sh", "-c", script, path], {
    stdio: ["ignore", "ignore", "ignore", fd],
  });
  if (status === 0) return;
  const details = { code: "EACCES", errno: -constants.errno.EACCES, syscall: "open", path };
  throw Object.assign(new Error(`EACCES: permission denied, open '${path}'`), details);
}
