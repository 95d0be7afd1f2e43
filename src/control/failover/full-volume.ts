/**
 * Keeps a full WAL volume from costing a replication slot or unarchived WAL. Whatever fills the primary's volume fills the
 * standbys' too, and they make room by giving it up. Only an operator may promote such a standby while the primary's node is there.
 */

import type { Millis, NodeId } from "../../raft/types.js";
import type { Member } from "../state/member.js";
import { byPreference, currentHolder } from "../state/queries.js";
import { mayTakeOver } from "./collations.js";
import type { LeaderInput } from "./decisions.js";
import { mayHolderResume } from "./holder.js";
import { heardWithin } from "./presence.js";

/** Covers the gap between two agents of a node whose server keeps crashing. */
const silenceMs: Millis = 10_000;
/** How long the server has to start once its volume has room again. */
const restartMs: Millis = 60_000;

/** True if promoting this standby would lose a slot of the last primary, or WAL that it has not archived. */
export function lacksRetained({ state, gossip }: Pick<LeaderInput, "state" | "gossip">, id: NodeId): boolean {
  const { lacksRetainedWal, facts, foreignSlots = [] } = gossip.get(id)?.gossip ?? {};
  const uncarried = gossip.get(state.lastGranted?.holder ?? 0)?.gossip.foreignSlots ?? [];
  const lacksSlot = uncarried.some((slot) => !foreignSlots.some(({ name }) => name === slot.name));
  return lacksRetainedWal === true || facts?.losesSlots === true || lacksSlot;
}

export function howToGiveUpRetained(candidate: string): string {
  const loss = `${candidate} lacks a replication slot or unarchived WAL`;
  return `${loss}; free space, or accept that loss with "pg_replica failover --candidate ${candidate}"`;
}

export type AfterFullVolume =
  { readonly kind: "promote"; readonly target: NodeId } | { readonly kind: "wait"; readonly why: string };

/** Decides what follows when a primary that was short of WAL space has stopped. Returns null for an ordinary failover. */
export function afterFullVolume(input: LeaderInput): AfterFullVolume | null {
  const { state, gossip, now } = input;
  const holder = currentHolder(state);
  const shortage = gossip.get(holder ?? 0)?.walShortage;
  if (state.phase.kind !== "steady" || holder === null || shortage === undefined) return null;
  // The target of a switchover in progress has been checked, or is an operator's choice.
  if (state.handover !== null) return null;
  if (now - shortage.atMs > restartMs || !heardWithin(input, holder, Math.max(silenceMs, state.leaseMs))) return null;
  const isCandidate = (member: Member) =>
    member.id !== holder && mayTakeOver(input, member) && heardWithin(input, member.id, state.leaseMs);
  const candidates = state.members.filter(isCandidate).sort((a, b) => byPreference(state, a, b));
  const lacking = candidates.find(({ id }) => lacksRetained(input, id));
  if (lacking === undefined) return null;
  const isComplete = ({ id }: Member) => {
    const { role, facts } = gossip.get(id)?.gossip ?? {};
    return role === "standby" && !facts?.cannotBePromoted && !lacksRetained(input, id);
  };
  const target = candidates.find(isComplete)?.id ?? (shortage.isOver && mayHolderResume(input) ? holder : null);
  if (target !== null) return { kind: "promote", target };
  return { kind: "wait", why: `its WAL volume has filled, and ${howToGiveUpRetained(lacking.name)}` };
}
