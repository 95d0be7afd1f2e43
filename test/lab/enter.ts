/**
 * A place of its own for a program that starts many servers: network, process ids and mounts in namespaces that the kernel
 * ends with the program, however that ends. Nothing appears in the machine's own namespaces. Root, or an ordinary user
 * where the system lets users make namespaces.
 */
import { spawnSync } from "node:child_process";

const marker = "PG_REPLICA_LAB";

/** Process 1 in there: collects orphans, as no other process would. */
const init = '"$@"; exit $?';

const probe = `ip link set lo up && ip link add bridge0 type bridge &&
  ip link add veth0 type veth peer name veth1 && mount -t tmpfs none /mnt`;

function unshare(command: readonly string[]): string[] {
  const user = process.getuid?.() === 0 ? [] : ["--user", "--map-current-user", "--keep-caps"];
  const own = ["--net", "--ipc", "--pid", "--fork", "--kill-child", "--mount", "--mount-proc"];
  // Ends with the program that started it, and its children with it.
  return ["--pdeathsig", "KILL", "unshare", ...user, ...own, ...command];
}

/** Null when namespaces can be made here; otherwise what is in the way, and what to do. */
export function labProblem(): string | null {
  const { error, status, stderr } = spawnSync("setpriv", unshare(["bash", "-ec", probe]), { encoding: "utf8" });
  if (error === undefined && status === 0) return null;
  const why = error?.message ?? stderr.trim().split("\n")[0] ?? "";
  return (
    `this user can not make network namespaces here (${why === "" ? `status ${status}` : why}). Run this as root, in a ` +
    "container with the capabilities SYS_ADMIN and NET_ADMIN, with iproute2 and util-linux installed."
  );
}

export function isInLab(): boolean {
  return process.env[marker] === "1";
}

/** Runs this program again, inside, with the same arguments, input and output, and ends as that does. Returns inside only. */
export function enterLab(): void {
  if (isInLab()) return;
  const again = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  const { error, status } = spawnSync("setpriv", unshare(["bash", "-c", init, "bash", ...again]), {
    stdio: "inherit",
    env: { ...process.env, [marker]: "1" },
  });
  if (error !== undefined) throw error;
  process.exit(status ?? 1);
}
