/** Parses node names, Raft addresses and peer lists. */
import { isIP } from "node:net";
import { isUnable, type Unable, unable } from "../control/values/unable.js";

export { isLoopback } from "../control/values/loopback.js";

export interface Address {
  readonly host: string;
  readonly port: number;
}

export interface Peer extends Address {
  readonly name: string;
}

/** Parses HOST[:PORT]. A null `defaultPort` requires a port. */
export function parseAddress(given: string, defaultPort: number | null): Address | Unable {
  const text = given.trim();
  if (text.includes("://")) return unable("expected a host and its Raft port, not a URL");
  // In fd00::2:7400, the last group could be a port or part of the address.
  if (/^[^[]*:.*:/.test(text)) return unable("an IPv6 address must be in brackets, as in [fd00::2]:7400");
  const [, bracketed, bare = "", portText] = /^(?:\[([^\]]*)\]|([^:]*))(?::(.*))?$/s.exec(text) ?? [];
  const host = bracketed ?? bare;
  if (host === "") return unable("the host is missing");
  if (isIP(host) === 0 && /[\s:[\]=,;@"'/\\]/.test(host)) return unable(`"${host}" is not a host name or IP address`);
  if (portText === undefined) return defaultPort === null ? unable("the port is missing") : { host, port: defaultPort };
  const port = /^\d+$/.test(portText) ? Number(portText) : 0;
  return port >= 1 && port <= 65535 ? { host, port } : unable("the port must be a number from 1 to 65535");
}

/** Case is not folded, because the name must also match certificates and the other nodes' settings. */
export function nameProblem(name: string, of = "node"): string | null {
  if (!/^[\w.-]{1,63}$/.test(name))
    return `${of} name consists of 1 to 63 of the characters a-z, 0-9, "_", "." and "-"`;
  return /[A-Z]/.test(name) ? `${of} name must be in lower case: use "${name.toLowerCase()}"` : null;
}

/** Parses pg_replica.peers. Without `defaultPort`, each entry needs a port, as it does in the server. */
export function parsePeers(text: string, defaultPort: number | null = null): Peer[] {
  const peers: Peer[] = [];
  for (const entry of text.trim() === "" ? [] : text.split(",")) {
    const invalid = (cause: string) => new Error(`invalid entry "${entry.trim()}": ${cause}`);
    const [, name, rest = ""] = /^\s*([^=]*?)\s*=(.*)$/s.exec(entry) ?? [];
    if (name === undefined) throw invalid("expected name=host:port");
    const problem = nameProblem(name);
    if (problem !== null) throw invalid(`a ${problem}`);
    if (peers.some((peer) => peer.name === name)) throw invalid(`node "${name}" is listed twice`);
    const address = parseAddress(rest, defaultPort);
    if (isUnable(address)) throw invalid(address.why);
    peers.push({ name, ...address });
  }
  return peers;
}
