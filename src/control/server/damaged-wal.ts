/**
 * Judges WAL that this server's senders have refused to send (`extension/wal/send_guard.c`). A standby needs its current
 * segment from the start whenever it reconnects, so the damage blocks it even if its own copy is sound.
 */
import type { NodeId } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import { nodeName } from "../state/queries.js";
import { type Finding, findingOf } from "../values/findings.js";
import type { Lsn } from "../values/lsn.js";

/** Where the last stream of a physical slot has ended. It is forgotten when a stream of that slot gets further. */
export interface DamagedWal {
  readonly slotName: string;
  /** The end of the sound WAL. */
  readonly lsn: Lsn;
  /** True if the server's own crash recovery would need that segment. */
  readonly isRecent: boolean;
}

export interface BlockedStream extends DamagedWal {
  /** Null if the slot is not a member's. */
  readonly member: NodeId | null;
}

/**
 * Returns why the primary must be replaced, or null. Only the quorum guarantee ensures that the standbys have every
 * acknowledged commit, because a commit in or after the damaged WAL can reach none of them.
 *
 * Old damage matters only if it leaves too few standbys to confirm a commit. One that merely lags can be re-cloned.
 */
export function whyDiskHasFailed(
  { durability }: Pick<ControlState, "durability">,
  selfId: NodeId,
  streams: readonly BlockedStream[],
): string | null {
  const { inForce, acks, members } = durability;
  if (inForce === null || acks === 0) return null;
  const blocked = streams.filter(({ member }) => member !== null);
  const unblocked = members.filter((id) => id !== selfId && !blocked.some(({ member }) => member === id));
  const cause = blocked.find(({ isRecent }) => isRecent || unblocked.length < acks);
  return cause === undefined ? null : `its WAL after ${cause.lsn} is damaged, and cannot be sent to a standby`;
}

/** One finding for each position. Only a primary states the fact, because a cascaded standby can turn to the primary. */
export function damagedWalFindings(
  state: ControlState,
  streams: readonly BlockedStream[],
  isPrimary: boolean,
): Finding[] {
  return [...Map.groupBy(streams, ({ lsn }) => lsn)].map(([lsn, blocked]) => {
    const members = blocked.flatMap(({ member }) => member ?? []);
    const names = blocked.map(({ member, slotName }) =>
      member === null ? `the consumer of slot ${slotName}` : nodeName(state, member),
    );
    const remedy =
      members.length > 0
        ? 'If a standby is not repaired within a minute, see its findings, and run "pg_replica reinit" for it.'
        : "The consumer must start again from a new base backup.";
    return findingOf(isPrimary && members.length > 0 ? { cannotSendTo: members } : {}, {
      check: "wal",
      level: "error",
      subject: lsn,
      problem: `its WAL after ${lsn} is damaged, and cannot be sent to ${names.join(", ")}`,
      fix: `Check the WAL volume of this node. ${remedy}`,
    });
  });
}
