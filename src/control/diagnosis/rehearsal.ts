/**
 * Runs the election as if the primary's host had just been lost. No rule of the election is restated here.
 * Enforces invariant doctor-is-right.
 */

import type { Millis, NodeId } from "../../raft/types.js";
import { hasSet } from "../durability/rules.js";
import type { LeaderInput } from "../failover/decisions.js";
import { type Election, elect } from "../failover/election/elect.js";
import { stateFeatures } from "../features.js";
import type { Heard, HeardGossip } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import { emptyControlState } from "../state/control-state.js";
import type { Recruit, Report } from "../state/promotion.js";
import { formatLsn, parseLsn } from "../values/lsn.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { healthyPrimary } from "../view/progress.js";

/** What an election reads. It travels with the view as JSON, so it holds no secret. */
export interface ElectionFacts {
  readonly state: ControlState;
  readonly heard: readonly Heard[];
  readonly nowMs: Millis;
}

/** Every view that an agent gives out has the facts. Only the one for health checks and decisions leaves them out. */
export type ViewWithFacts = NodeView & { readonly election?: ElectionFacts };

export function electionFacts(state: ControlState, gossip: HeardGossip, nowMs: Millis): ElectionFacts {
  const { leaseMs, members, current, promotions, lastGranted, released, durability, origin, generation, collations } =
    state;
  const unused = ["config", ...stateFeatures.parts.map(({ gossipField }) => gossipField)];
  const known = { leaseMs, members, current, promotions, lastGranted, released, durability };
  return {
    state: {
      ...emptyControlState(),
      ...known,
      ...(origin && { origin }),
      ...(generation && { generation }),
      ...(collations && { collations }),
    },
    heard: [...gossip.values()].map(({ gossip: reported, ...rest }) => ({
      ...rest,
      gossip: Object.fromEntries(
        Object.entries(reported).filter(([name]) => !unused.includes(name)),
      ) as typeof reported,
    })),
    nowMs,
  };
}

/** Every wait of the election ends within this time. */
const afterAllWaitsMs = 86_400_000;

export class Rehearsal {
  readonly state: ControlState;
  readonly #view: NodeView;
  readonly #facts: ElectionFacts;

  constructor(view: ViewWithFacts) {
    if (view.election === undefined) throw new Error("this view lacks the facts of an election");
    this.#view = view;
    this.#facts = view.election;
    const config = { version: 0, document: { ...view.policies }, earlier: [], atMs: 0, by: "", summary: "" };
    this.state = { ...this.#facts.state, config };
  }

  /**
   * Nobody knows which standby will get the last WAL. This assumes that `favorite` does, or, in quorum mode, the worst case:
   * that the standbys in `unfit` get even more.
   * @param group the members that take part
   * @param unfit those that would not become a writable primary
   */
  elect(favorite: MemberView, group: readonly MemberView[], unfit: readonly MemberView[]): Election {
    const lsn = this.#walEndOf(favorite);
    const reports = group
      .filter(({ role }) => role !== "witness")
      .map((member): [NodeId, Report] => {
        const lead = member === favorite ? 0n : hasSet(this.state.durability) && unfit.includes(member) ? 1n : -1n;
        return [member.id, this.#reportOf(member, lsn + lead)];
      });
    const phase: Recruit = {
      kind: "recruit",
      from: this.state.current,
      reason: "lease-expired",
      target: null,
      waitLsn: null,
      allowDataLoss: false,
    };
    const { nowMs: lostAtMs } = this.#facts;
    const now = lostAtMs + afterAllWaitsMs;
    const gossip = this.#facts.heard.map((heard): [NodeId, Heard] => {
      const member = this.#view.members.find(({ id }) => id === heard.gossip.id);
      // `doctor` has fresher facts than gossip.
      const facts = member?.facts && {
        ...member.facts,
        ...(unfit.includes(member) && { cannotBePromoted: true as const }),
      };
      const reported = { ...heard.gossip, ...(facts && { facts }) };
      const receivedAtMs = member && group.includes(member) ? now : heard.receivedAtMs;
      // A supposed position may be below one that was reported, which would look like a restored disk.
      return [reported.id, { ...heard, gossip: reported, receivedAtMs, reached: undefined }];
    });
    const { maximumLagOnFailover, maximumLagTimeMs = -1 } = this.#view.self;
    const input: LeaderInput = {
      now,
      selfId: favorite.id,
      state: { ...this.state, phase },
      raft: this.#raftOf(group),
      lastAcceptedMs: lostAtMs,
      silence: { observedMs: afterAllWaitsMs, contactForMs: afterAllWaitsMs },
      failoverDelayMs: 0,
      mayGrant: { ok: true, why: "" },
      reports: new Map(reports),
      gossip: new Map(gossip),
      phaseSinceMs: lostAtMs,
      outageSinceMs: lostAtMs,
      firstReportMs: lostAtMs,
      switchoverSinceMs: null,
      openAttempts: 0,
      unsyncedSinceMs: new Map(),
      maximumLagOnFailover,
      maximumLagTimeMs,
    };
    return elect(input, phase);
  }

  /** A standby replays all that it has received before it reports, so only the lasting part of its receive lag counts. */
  #walEndOf({ receiveLagBytes, lagBytes, lastingLagBytes }: MemberView): bigint {
    const lag = Math.min(receiveLagBytes ?? Infinity, lagBytes ?? 0, lastingLagBytes ?? Infinity);
    return parseLsn(healthyPrimary(this.#view)?.lsn ?? "0/0") - BigInt(lag);
  }

  #reportOf({ id, role, state, timeline, facts }: MemberView, lsn: bigint): Report {
    if (state === "rejoining") return { kind: "rejoining" };
    if (role !== "standby") return { kind: "unable", why: "the server is down" };
    if (facts?.cannotWrite) return { kind: "unable", why: "it cannot write to its storage" };
    return {
      kind: "position",
      token: this.#facts.heard.find(({ gossip }) => gossip.id === id)?.gossip.token ?? null,
      lsn: formatLsn(lsn < 0n ? 0n : lsn),
      timeline: timeline ?? 0,
      followedSinceStart: true,
      lastPrimaryLsn: null,
      wasHolder: false,
    };
  }

  #raftOf(group: readonly MemberView[]): LeaderInput["raft"] {
    const { members, applied, self } = this.#view;
    const withRole = (...roles: Array<MemberView["raftRole"]>) =>
      members.filter(({ raftRole }) => roles.includes(raftRole)).map(({ id }) => id);
    return {
      term: self.term,
      termCommitted: true,
      electedAtMs: this.#facts.nowMs,
      electionElapsedMs: 0,
      applied,
      lastIndex: applied,
      voters: withRole("leader", "voter"),
      votersOutgoing: [],
      learners: withRole("learner"),
      progress: group.map(({ id }) => ({ id, match: applied, recentActive: true })),
    };
  }
}
