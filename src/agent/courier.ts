/**
 * Brings what agents say beside Raft to where it belongs: renewals and reports to the leader, which may be this node
 * itself, and its answers back.
 */
import type { Gossip, Report, Token } from "../control/types.js";
import type { Millis, NodeId } from "../raft/types.js";
import type { AppMessage, Transport } from "../transport/types.js";
import type { Audience } from "./audience.js";
import { describeError } from "./errors.js";
import type { Logger } from "./logger.js";
import type { Parts } from "./parts.js";

export interface CourierOptions {
  /** Null: this node has not found its cluster yet. */
  readonly parts: () => Parts | null;
  readonly transport: () => Transport | null;
  readonly log: Logger;
  readonly now: () => Millis;
}

/**
 * Of the regular gossip: what says nothing new, or only to those whom it does not concern, is left out, but for every fourth: a
 * fifth of a lease after the last, four fifths on a calm node. If all told everybody all at once, a failover would cost each node of
 * nine the work of all.
 */
const repeatEvery = 4;
/**
 * The others count a lease down from what they were told, which is four fifths of it on a calm node. So its holder tells them again
 * when this share of it has passed: they would show a healthy primary as one that takes no writes.
 */
const leaseRetoldAfter = 1 / 3;

interface Told {
  /** What was sent last. */
  readonly news: string;
  readonly leftOut: number;
  readonly atMs: Millis;
}

export class Courier {
  readonly #options: CourierOptions;
  /** What each connected member was told last. */
  #told = new Map<NodeId, Told>();

  constructor(options: CourierOptions) {
    this.#options = options;
  }

  receive(parts: Parts, from: NodeId, message: AppMessage): void {
    switch (message.kind) {
      case "gossip":
        parts.hearsay.note(from, message.gossip);
        parts.arrivals.heard(from, message.gossip);
        if (message.gossip.endOf) this.#heardEnd(parts, from, message.gossip);
        return;
      case "renew":
        parts.leader.renewal(from, message.token, message.stampNs);
        return;
      case "renewed":
        parts.lease.confirmed(message.token, message.stampNs);
        return;
      case "renewRefused":
        parts.lease.refused(message.token, message.why);
        return;
      case "report":
        parts.leader.report(from, message.token, message.report);
        return;
      case "propose":
        parts.submitter
          .forward(from, message.requestId, message.command)
          .catch((error: unknown) => this.#options.log.warning(`a forwarded command failed: ${describeError(error)}`));
        if (message.command.type === "release") parts.leader.releaseProposed(message.command);
        return;
      case "proposed":
        parts.submitter.answered(message.requestId, message.outcome);
        return;
    }
  }

  /** False: no leader is known. */
  sendRenewal(token: Token, stampNs: string): boolean {
    return this.#toLeader(({ leader, selfId }) => leader.renewal(selfId, token, stampNs), {
      kind: "renew",
      token,
      stampNs,
    });
  }

  sendReport(token: Token, report: Report): void {
    this.#toLeader(({ leader, selfId }) => leader.report(selfId, token, report), { kind: "report", token, report });
  }

  answerRenewal(to: NodeId, token: Token, stampNs: string, refusal: string | null): void {
    const parts = this.#options.parts();
    if (parts === null) return;
    const answer: AppMessage =
      refusal === null ? { kind: "renewed", token, stampNs } : { kind: "renewRefused", token, why: refusal };
    if (to === parts.selfId) this.receive(parts, to, answer);
    else this.#options.transport()?.sendApp(to, answer);
  }

  /** One agent may take another's place between two rounds of gossip, and has heard nothing. */
  connected(id: NodeId): void {
    this.#told.delete(id);
  }

  /**
   * To be called regularly. A member that has connected since the last call is told at once.
   * @param audience null: everybody hears news at once
   */
  sendGossip(parts: Pick<Parts, "hearsay" | "selfId">, gossip: Gossip, audience: Audience | null = null): void {
    parts.hearsay.note(parts.selfId, gossip);
    const transport = this.#options.transport();
    const news = newsOf(gossip);
    const nowMs = this.#options.now();
    const silenceMs = (gossip.lease?.remainingMs ?? Number.POSITIVE_INFINITY) * leaseRetoldAfter;
    const told = new Map<NodeId, Told>();
    for (const id of transport?.connected() ?? []) {
      const before = this.#told.get(id);
      const isConcerned = audience === null || audience.concerned.has(id);
      const isNews = before?.news !== news && isConcerned;
      const quietMs = isConcerned ? 0 : audience.othersAfterMs;
      if (before !== undefined && !isNews && !isDueAgain(before, nowMs, { quietMs, silenceMs })) {
        told.set(id, { ...before, leftOut: before.leftOut + 1 });
        continue;
      }
      told.set(id, { news, leftOut: 0, atMs: nowMs });
      const youReached = before === undefined ? parts.hearsay.gossip.get(id)?.reached : undefined;
      const message = youReached === undefined ? gossip : { ...gossip, youReached };
      transport?.sendApp(id, { kind: "gossip", gossip: message });
    }
    this.#told = told;
  }

  #heardEnd(parts: Parts, from: NodeId, gossip: Gossip): void {
    if (gossip.role === "standby") parts.leader.positionHeard();
    else parts.leader.evaluate();
    parts.tenureEnd
      .heard(from, gossip)
      .catch((error: unknown) => this.#options.log.warning(`looking for the end of replay: ${describeError(error)}`));
  }

  #toLeader(here: (parts: Parts) => void, message: AppMessage): boolean {
    const parts = this.#options.parts();
    if (parts === null) return false;
    const { role, leader } = parts.driver.status();
    if (role === "leader") here(parts);
    else if (leader !== 0) this.#options.transport()?.sendApp(leader, message);
    else return false;
    return true;
  }
}

/** By the count of rounds, but not before `quietMs` have passed; at the latest after `silenceMs`. */
function isDueAgain(
  { leftOut, atMs }: Told,
  nowMs: Millis,
  { quietMs, silenceMs }: { quietMs: Millis; silenceMs: Millis },
): boolean {
  const sinceMs = nowMs - atMs;
  return (leftOut >= repeatEvery - 1 && sinceMs >= quietMs) || sinceMs >= silenceMs;
}

/** What changes by itself is no news: the time, what is left of a lease and of a volume. */
function newsOf({ atMs: _at, walRoomBytes: _room, lease, ...rest }: Gossip): string {
  return JSON.stringify([rest, lease?.token]);
}
