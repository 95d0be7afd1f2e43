/**
 * Finds free TCP ports for the demo, tests and benchmarks. It avoids the ephemeral range, where an outgoing connection
 * could take the port of a briefly stopped server.
 */

import { createServer, type ListenOptions, type Server } from "node:net";
import { readTextSync } from "../../storage/limited-read.js";

const lowestPort = 10_240;
const maxAttempts = 1000;
/** The number of processes that can allocate ports concurrently without conflict. */
const shares = 32;

interface Range {
  readonly first: number;
  readonly end: number;
}

let own: Promise<Range> | null = null;
/** Ports that this process has handed out. They stay reserved while their server is down. */
const given = new Set<number>();

/** Returns distinct ports, by holding each until the last is found. @throws Error if too few are free */
export async function freePorts(count: number): Promise<number[]> {
  const held: Server[] = [];
  try {
    own ??= takeShare();
    const { first, end } = await own;
    if (given.size + count > (end - first) / 2) given.clear();
    for (let attempt = 0; held.length < count && attempt < maxAttempts; attempt++) {
      const port = first + Math.floor(Math.random() * (end - first));
      const server = given.has(port) ? null : await listen({ port, host: "127.0.0.1" });
      if (server !== null) held.push(server);
    }
    if (held.length < count)
      throw new Error(`found only ${held.length} of ${count} free ports from ${first} to ${end - 1}`);
    const ports = held.map(portOf);
    for (const port of ports) given.add(port);
    return ports;
  } finally {
    await Promise.all(held.map((server) => new Promise((resolve) => server.close(resolve))));
  }
}

export async function freePort(): Promise<number> {
  const [port] = await freePorts(1);
  return port as number;
}

/**
 * Reserves a port range for this process, because a port looks free to others before its server starts and during
 * restarts. The reservation is an abstract socket, which disappears with the process (unix(7)).
 */
async function takeShare(): Promise<Range> {
  const end = firstEphemeralPort();
  const size = Math.floor((end - lowestPort) / shares);
  for (let share = 0; share < shares; share++) {
    const holder = await listen({ path: `\0pg_replica free ports ${share}` });
    if (holder === null) continue;
    holder.unref();
    return { first: lowestPort + share * size, end: lowestPort + (share + 1) * size };
  }
  return { first: lowestPort, end };
}

function firstEphemeralPort(): number {
  const range = readTextSync("/proc/sys/net/ipv4/ip_local_port_range");
  const first = Number(range.trim().split(/\s+/)[0]);
  return first > lowestPort + 1000 ? first : 32_768;
}

/** Returns null if the address is in use. */
function listen(where: ListenOptions): Promise<Server | null> {
  return new Promise((resolve, reject) => {
    const server = createServer();
    server.once("error", (error: NodeJS.ErrnoException) => {
      if (error.code === "EADDRINUSE" || error.code === "EACCES") resolve(null);
      else reject(error);
    });
    server.listen(where, () => resolve(server));
  });
}

function portOf(server: Server): number {
  const address = server.address();
  if (address === null || typeof address === "string") throw new Error("a listening server has no port");
  return address.port;
}
