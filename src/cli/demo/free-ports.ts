/**
 * Free TCP ports for servers on this machine: for the demo, the tests and the benches.
 *
 * Not from the range that the system hands out to outgoing connections: a server that is stopped for a moment would find
 * its port taken by some client of another one.
 */
import { readFileSync } from "node:fs";
import { createServer, type ListenOptions, type Server } from "node:net";

const lowestPort = 10_240;
const maxAttempts = 1000;
/** As many processes can look for ports at the same time without getting in each other's way. */
const shares = 32;

interface Range {
  readonly first: number;
  readonly end: number;
}

let own: Promise<Range> | null = null;
/** By this process: a server that is down for a moment has its port still. */
const given = new Set<number>();

/** Different from each other: all are held until the last is found. @throws Error when there are none */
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
 * A part of the ports that no other process looks in as long as this one lives: between finding a port and using it, and while a
 * server is restarted, it looks free to others. Who has a share listens on an abstract socket, which ends with the process (unix(7)).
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
  const range = readFileSync("/proc/sys/net/ipv4/ip_local_port_range", "utf8");
  const first = Number(range.trim().split(/\s+/)[0]);
  return first > lowestPort + 1000 ? first : 32_768;
}

/** Null when somebody listens there. */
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
