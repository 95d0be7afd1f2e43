/** Keeps a command out of the log until every member's version understands it. */

import { type CommandVersions, commandVersions, notUnderstood } from "../../control/consensus/command-versions.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Command } from "../../control/state/entries.js";
import type { Refusal } from "../../control/state/outcome.js";
import type { NodeId } from "../../raft/types.js";
import { spokenProtocol } from "../../transport/handshake.js";

/** Test builds override these versions to simulate a newer command. */
const versions: CommandVersions = {
  ...commandVersions,
  ...(globalThis as { PG_REPLICA_COMMANDS?: Partial<CommandVersions> }).PG_REPLICA_COMMANDS,
};

/** @param spoken the protocol version of each other member, as seen by the transport */
export function refusalOf(
  command: Command,
  { members, protocol = 1 }: ControlState,
  selfId: NodeId,
  spoken: ReadonlyMap<NodeId, number> = new Map(),
): Refusal | null {
  const { newest } = spokenProtocol;
  const oldest = Math.max(spokenProtocol.oldest, protocol);
  return notUnderstood(command, { members, spoken: new Map(spoken).set(selfId, newest), oldest }, versions);
}
