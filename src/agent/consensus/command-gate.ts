/** Keeps commands out of the log that a member's release does not know yet. */
import { type CommandVersions, commandVersions, notUnderstood } from "../../control/index.js";
import type { Refusal } from "../../control/outcome.js";
import type { Command, ControlState } from "../../control/types.js";
import type { NodeId } from "../../raft/types.js";
import { spokenProtocol } from "../../transport/handshake.js";

/** The tests make builds in which a command is newer than it is. */
const versions: CommandVersions = {
  ...commandVersions,
  ...(globalThis as { PG_REPLICA_COMMANDS?: Partial<CommandVersions> }).PG_REPLICA_COMMANDS,
};

/** @param spoken of the other members, as the transport has heard it */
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
