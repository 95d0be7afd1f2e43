/** Facts about this machine, and the system commands that `setup` runs on it. */
import { spawnSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { lookup } from "node:dns/promises";
import { once } from "node:events";
import { isIP, SocketAddress } from "node:net";
import { hostname, networkInterfaces } from "node:os";
import { splitAddress } from "../../control/diagnosis/view.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { CliError, exitCodes } from "../errors.js";
import { isLoopback } from "../node/peers.js";
import { type Account, findAccount } from "../privileges/accounts.js";
import { become, isRoot } from "../privileges/root.js";
import { serverUser } from "./layout.js";

/** Returns the standard output, or null if the program is missing or fails. */
export function queryProgram(program: string, ...args: string[]): string | null {
  const { status, stdout } = spawnSync(program, args, { encoding: "utf8", cwd: "/" });
  return status === 0 ? stdout : null;
}

export function runSystemCommand(program: string, ...args: string[]): void {
  const { status, stderr, error } = spawnSync(program, args, { encoding: "utf8", cwd: "/" });
  if (status === 0) return;
  const message = `command "${[program, ...args].join(" ")}" failed: ${error?.message ?? stderr.trim()}`;
  throw new CliError("command-failed", message, "Correct the problem and run this command again.", exitCodes.failed);
}

export function serverAccount(): Account {
  const account = findAccount(serverUser);
  if (account !== null) return account;
  const hint = `Install PostgreSQL, or for a witness run "useradd --system ${serverUser}".`;
  throw new CliError("no-account", `operating system user "${serverUser}" does not exist`, hint);
}

/** Gives up root permanently. Does nothing for other users. */
export function becomeServerUser(): void {
  if (isRoot()) become(serverAccount());
}

/** The caller's PGPASSWORD, PGSSLMODE or TMPDIR must not reach a node, which will not have them after a reboot. */
export function cleanEnvironment(): NodeJS.ProcessEnv {
  const isKept = (name: string) => /^(PATH|LANG|TZ|LD_LIBRARY_PATH|PG_REPLICA_(NODE_PATH|BINDIR))$/.test(name);
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => isKept(name)));
}

export function defaultNodeId(): string {
  const [label = ""] = hostname().toLowerCase().split(".");
  if (label !== "" && label !== "localhost") return label.replace(/[^a-z0-9_-]/g, "-").slice(0, 63);
  throw new CliError("no-node-id", "this machine has no host name", "Name the node with --node-id.");
}

/** Chooses the address that leads to the cluster, or else the only one, or else that of the default route. */
export async function defaultAddress(clusterAddresses: readonly string[]): Promise<string> {
  for (const address of clusterAddresses) {
    const source = await sourceAddress(address).catch(() => null);
    if (source !== null) return source;
  }
  const usable = localAddresses().filter(({ internal, address }) => !internal && !/^(fe80:|169\.254\.)/.test(address));
  const ipv4 = usable.filter(({ family }) => family === "IPv4");
  const candidates = ipv4.length > 0 ? ipv4 : usable;
  const defaultDevice = /^(\S+)\t0{8}\t/m.exec(readFileIfThere("/proc/net/route") ?? "")?.[1];
  const chosen = candidates.length === 1 ? candidates[0] : candidates.find(({ device }) => device === defaultDevice);
  if (chosen !== undefined) return chosen.address;
  throw new CliError("no-address", "could not choose an address for this node", addressHint());
}

/** A mistyped address would otherwise be noticed only when the next node tries to join. */
export async function requireOwnAddress(host: string): Promise<void> {
  if (isLoopback(host)) return;
  if (isIP(host) === 0) {
    if (await lookup(host).catch(() => null)) return;
    throw new CliError("bad-address", `could not resolve host name "${host}"`, addressHint());
  }
  const canonical = new SocketAddress({ address: host, family: isIP(host) === 4 ? "ipv4" : "ipv6" }).address;
  if (localAddresses().some(({ address }) => address === canonical)) return;
  throw new CliError("bad-address", `${host} is not an address of this machine`, addressHint());
}

function addressHint(): string {
  const own = localAddresses().flatMap(({ internal, address, scopeid }) => (internal || scopeid ? [] : [address]));
  return `Set --address to a host name or to one of this machine's addresses (${own.join(", ") || "it has none"}).`;
}

function localAddresses() {
  return Object.entries(networkInterfaces()).flatMap(([device, all = []]) =>
    all.map((address) => ({ ...address, device })),
  );
}

/** Connecting a UDP socket consults the routing table without sending anything. */
export async function sourceAddress(destination: string): Promise<string> {
  const { host, port } = splitAddress(destination);
  const { address, family } = await lookup(host);
  const socket = createSocket(family === 6 ? "udp6" : "udp4");
  try {
    socket.connect(port, address);
    await once(socket, "connect");
    return socket.address().address;
  } finally {
    socket.close();
  }
}
