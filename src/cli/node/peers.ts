/** Node names and peer lists. */
import { InvalidArgumentError } from "commander";
import { bracketed } from "../../control/api/view.js";
import { describeError } from "../../control/errors.js";
import { type Address, parseAddress } from "../client/address.js";
import { CliError } from "../errors.js";

export interface Peer extends Address {
  readonly name: string;
}

/** @throws InvalidArgumentError */
export function nodeId(text: string): string {
  const problem = nameProblem(text);
  if (problem === null) return text;
  throw new InvalidArgumentError(`A ${problem}.`);
}

export function siteName(text: string): string {
  const problem = nameProblem(text, "site");
  if (problem === null) return text;
  throw new InvalidArgumentError(`A ${problem}.`);
}

/** Case is not folded, because the name must also match certificates and the other nodes' settings. */
function nameProblem(name: string, of = "node"): string | null {
  if (!/^[\w.-]{1,63}$/.test(name))
    return `${of} name consists of 1 to 63 of the characters a-z, 0-9, "_", "." and "-"`;
  return /[A-Z]/.test(name) ? `${of} name must be in lower case: use "${name.toLowerCase()}"` : null;
}

/** Parses pg_replica.peers. Without `defaultPort`, each entry needs a port, as it does in the server. */
export function parsePeers(text: string, defaultPort: number | null = null): Peer[] {
  const peers: Peer[] = [];
  for (const entry of text.trim() === "" ? [] : text.split(",")) {
    const invalid = (cause: string) => new InvalidArgumentError(`invalid entry "${entry.trim()}": ${cause}`);
    const [, name, rest = ""] = /^\s*([^=]*?)\s*=(.*)$/s.exec(entry) ?? [];
    if (name === undefined) throw invalid("expected name=host:port");
    const problem = nameProblem(name);
    if (problem !== null) throw invalid(`a ${problem}`);
    if (peers.some((peer) => peer.name === name)) throw invalid(`node "${name}" is listed twice`);
    const address = parseAddress(rest, defaultPort);
    if (typeof address === "string") throw invalid(address);
    peers.push({ name, ...address });
  }
  return peers;
}

/**
 * Converts --peers to the syntax of pg_replica.peers. Entries may be separated by commas, semicolons or white space,
 * and an entry without a port uses this node's Raft port.
 * @throws CliError
 */
export function normalizePeers(text: string, raftPort: number): string {
  const entries = text.replace(/\s*=\s*/g, "=").match(/[^\s,;]+/g) ?? [];
  const names = new Map<string, string>();
  try {
    for (const { name, host, port } of parsePeers(entries.join(","), raftPort)) {
      const address = `${bracketed(host)}:${port}`;
      if (names.has(address)) throw new Error(`nodes "${names.get(address)}" and "${name}" are both at ${address}`);
      names.set(address, name);
    }
  } catch (error) {
    const hint = "List each node with its own address, as in a=10.0.0.1,b=10.0.0.2:7401.";
    throw new CliError("bad-peers", `--peers: ${describeError(error)}`, hint);
  }
  return [...names].map(([address, name]) => `${name}=${address}`).join(",");
}

export function isLoopback(host: string): boolean {
  return /^(?:localhost(?:\.|$)|127\.|::1$)/i.test(host);
}
