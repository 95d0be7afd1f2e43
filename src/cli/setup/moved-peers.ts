/** `setup --peers`: if several nodes have new addresses, each must be told where the others are, because none can ask them. */
import { lookup } from "node:dns/promises";
import type { NodeView } from "../../control/view/node-view.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError } from "../errors.js";
import type { Peer } from "../node/peers.js";
import type { SetupFlags } from "./flags.js";
import type { Plan } from "./layout.js";

/** A node that reaches a majority has its address recorded within a few seconds. */
const announcementMs = 20_000;

/** The node's own entry stands for --address and --raft-port, so that the same command works on every node. @throws CliError */
export function withOwnEntry(flags: SetupFlags, saved: Plan | null): SetupFlags {
  if (flags.peers === undefined) return flags;
  if (saved?.isCreated !== true) {
    const hint =
      'A new node learns the addresses from its token. For a node that "init" or "join" created, edit pg_replica.peers.';
    throw new CliError("bad-usage", "--peers applies only to a node that setup has created", hint);
  }
  const own = flags.peers.find(({ name }) => name === saved.nodeId);
  return { ...flags, ...(own && { address: own.host }), ...(own?.port && { raftPort: own.port }) };
}

/** @param known the nodes in pg_replica.peers, and the members @throws CliError */
export async function requireKnownPeers(peers: readonly Peer[], known: readonly Pick<Peer, "name">[]): Promise<void> {
  const names = [...new Set(known.map(({ name }) => name))];
  for (const { name, host } of peers) {
    if (!names.includes(name))
      throw new CliError("bad-peers", `--peers: there is no node "${name}"`, `The nodes are ${names.join(", ")}.`);
    if ((await lookup(host).catch(() => null)) === null) {
      const hint = `Give the IP address or host name that the machine of ${name} has now.`;
      throw new CliError("bad-peers", `--peers: could not resolve host name "${host}"`, hint);
    }
  }
}

/** Returns the other nodes that the cluster still has at another address. Until they have moved, it may have no primary. */
export async function findAwaitedNodes(
  peers: readonly Peer[],
  readView: () => Promise<NodeView | null>,
): Promise<string[]> {
  let awaited: string[] = [];
  await waitUntil(announcementMs, 250, async () => {
    const view = await readView();
    if (view === null) return false;
    const unmoved = view.members.filter((member) =>
      peers.some(({ name, host }) => name === member.name && host !== member.host),
    );
    awaited = unmoved.filter(({ name }) => name !== view.self.name).map(({ name }) => name);
    return view.quorum && awaited.length === unmoved.length;
  });
  return awaited;
}
