/**
 * Finds the clients that have closed their connections while they wait for a primary. HAProxy 3.2 and later can miss that, and
 * 3.6 does not look. Their sessions would use up HAProxy's connections, and then all reach the next primary at once.
 */
import { SocketAddress } from "node:net";
import { endianness } from "node:os";
import { readText } from "../../../../storage/limited-read.js";

/** A line of /proc/net/tcp for a socket in the state CLOSE_WAIT: its local port, and its peer's address and port. */
const closedByPeer = /^ *\d+: \w+:(\w{4}) (\w+):(\w{4}) 08 /gm;

/** Returns the clients of these ports as "IP:PORT". */
export async function departedClients(ports: readonly number[]): Promise<string[]> {
  const read = (table: string) => readText(`/proc/self/net/${table}`, "latin1").catch(() => "");
  const sockets = [...(await Promise.all(["tcp", "tcp6"].map(read))).join("").matchAll(closedByPeer)];
  return sockets
    .filter(([, local = ""]) => ports.includes(Number.parseInt(local, 16)))
    .map(([, , ip = "", port = ""]) => `${addressOf(ip)}:${Number.parseInt(port, 16)}`);
}

/** The kernel prints an address as 32-bit words in the machine's byte order. */
function addressOf(hex: string): string {
  const bytes = Buffer.from(hex, "hex");
  if (endianness() === "LE") bytes.swap32();
  if (bytes.length === 4) return bytes.join(".");
  return new SocketAddress({ family: "ipv6", address: bytes.toString("hex").replace(/.{4}(?!$)/g, "$&:") }).address;
}
