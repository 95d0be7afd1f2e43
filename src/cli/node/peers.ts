/** Node names and peer lists. */
import { InvalidArgumentError } from "commander";
import { bracketed } from "../../control/diagnosis/view.js";
import { describeError } from "../../control/errors.js";
import { nameProblem, type Peer, parsePeers } from "../../transport/addresses.js";
import { CliError } from "../errors.js";

export { isLoopback, type Peer, parsePeers } from "../../transport/addresses.js";

/** @throws InvalidArgumentError */
export function nodeId(text: string): string {
  const problem = nameProblem(text);
  if (problem === null) return text;
  throw new InvalidArgumentError(`A ${problem}.`);
}

/** An entry without a port gets port 0. @throws InvalidArgumentError */
export function movedPeers(text: string): Peer[] {
  try {
    const peers = parsePeers(text, 0);
    if (peers.length === 0) throw new Error("the list is empty");
    return peers;
  } catch (error) {
    throw new InvalidArgumentError(`Expected a list such as a=10.0.0.1,b=10.0.0.2 (${describeError(error)}).`);
  }
}

export function siteName(text: string): string {
  const problem = nameProblem(text, "site");
  if (problem === null) return text;
  throw new InvalidArgumentError(`A ${problem}.`);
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
