/** Routes non-Raft peer messages: gossip, lease renewals, position reports and forwarded proposals. */

import { describeError } from "../../control/errors.js";
import type { Gossip, Report, Token } from "../../control/types.js";
import type { Millis, NodeId } from "../../raft/types.js";
import type { AppMessage, Transport } from "../../transport/types.js";
import type { Proposer } from "../consensus/proposer.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { NodeContext, Outbox } from "../context.js";
import type { ExitNotice } from "../failover/exit-notice.js";
import type { LeaderLoop } from "../failover/leader-loop.js";
import type { LeaseKeeper } from "../failover/lease.js";
import type { ConnectionHold } from "../server/connection-hold.js";
import type { Audience } from "./audience.js";
import type { GossipTable } from "./gossip.js";

export interface RouterOptions extends NodeContext {
  readonly transport: Pick<Transport, "connected" | "sendApp">;
  readonly driver: RaftDriver;
  readonly peerStatus: GossipTable;
  readonly connectionHold: ConnectionHold;
  readonly leader: LeaderLoop;
  readonly lease: LeaseKeeper;
  readonly proposer: Proposer;
  readonly exitNotice: ExitNotice;
  readonly renewalSent: () => void;
}

/**
 * Of the regular gossip: what says nothing new, or only to those whom it does not concern, is left out, but for every fourth: a
 * fifth of a lease after the last, four fifths on an idle node. If all told everybody all at once, a failover would cost each node of
 * nine the work of all.
 */
const repeatEvery = 4;
/**
 * The others count a lease down from what they were told, which is four fifths of it on an idle node. So its holder tells them again
 * when this share of it has passed: they would show a healthy primary as one that takes no writes.
 */
const leaseRetoldAfter = 1 / 3;

interface Told {
  /** What was sent last. */
  readonly news: string;
  readonly leftOut: number;
  readonly atMs: Millis;
}

export class Router implements Outbox {
  readonly #options: RouterOptions;
  /** The last gossip sent to each connected member. */
  #told = new Map<NodeId, Told>();

  constructor(options: RouterOptions) {
    this.#options = options;
  }

  receive(from: NodeId, message: AppMessage): void {
    const { peerStatus, connectionHold, leader, lease, proposer, log } = this.#options;
    switch (message.kind) {
      case "gossip":
        peerStatus.note(from, message.gossip);
        connectionHold.heard(from, message.gossip);
        if (message.gossip.endOf) this.#heardEnd(from, message.gossip);
        return;
      case "renew":
        leader.renewal(from, message.token, message.stampNs);
        return;
      case "renewed":
        lease.confirmed(message.token, message.stampNs);
        return;
      case "renewRefused":
        lease.refused(message.token, message.why);
        return;
      case "report":
        leader.report(from, message.token, message.report);
        return;
      case "propose":
        proposer
          .forward(from, message.requestId, message.command)
          .catch((error: unknown) => log.warning(`a forwarded command failed: ${describeError(error)}`));
        if (message.command.type === "release") leader.releaseProposed(message.command);
        return;
      case "proposed":
        proposer.answered(message.requestId, message.outcome);
        return;
    }
  }

  sendRenewal(token: Token, stampNs: string): boolean {
    const isSent = this.#sendToLeader({ kind: "renew", token, stampNs });
    this.#options.renewalSent();
    return isSent;
  }

  answerRenewal(to: NodeId, token: Token, stampNs: string, why: string | null): void {
    this.#send(to, why === null ? { kind: "renewed", token, stampNs } : { kind: "renewRefused", token, why });
  }

  sendReport(token: Token, report: Report): void {
    this.#sendToLeader({ kind: "report", token, report });
  }

  /** One agent may take another's place between two rounds of gossip, and has heard nothing. */
  connected(id: NodeId): void {
    this.#told.delete(id);
  }

  /**
   * To be called regularly. A member that has connected since the last call is told at once.
   * @param audience null: everybody hears news at once
   */
  sendGossip(gossip: Gossip, audience: Audience | null = null): void {
    const { peerStatus, selfId, transport, clock } = this.#options;
    peerStatus.note(selfId, gossip);
    const news = newsOf(gossip);
    const nowMs = clock.now();
    const silenceMs = (gossip.lease?.remainingMs ?? Number.POSITIVE_INFINITY) * leaseRetoldAfter;
    const told = new Map<NodeId, Told>();
    for (const id of transport.connected()) {
      const before = this.#told.get(id);
      const isConcerned = audience === null || audience.concerned.has(id);
      const isNews = before?.news !== news && isConcerned;
      const quietMs = isConcerned ? 0 : audience.othersAfterMs;
      if (before !== undefined && !isNews && !isDueAgain(before, nowMs, { quietMs, silenceMs })) {
        told.set(id, { ...before, leftOut: before.leftOut + 1 });
        continue;
      }
      told.set(id, { news, leftOut: 0, atMs: nowMs });
      const youReached = before === undefined ? peerStatus.gossip.get(id)?.reached : undefined;
      const message = youReached === undefined ? gossip : { ...gossip, youReached };
      transport.sendApp(id, { kind: "gossip", gossip: message });
    }
    this.#told = told;
  }

  #heardEnd(from: NodeId, gossip: Gossip): void {
    const { leader, exitNotice, log } = this.#options;
    if (gossip.role === "standby") leader.positionHeard();
    else leader.evaluate();
    exitNotice
      .heard(from, gossip)
      .catch((error: unknown) => log.warning(`could not wait for the end of replay: ${describeError(error)}`));
  }

  #sendToLeader(message: AppMessage): boolean {
    const { leader } = this.#options.driver.status();
    if (leader !== 0) this.#send(leader, message);
    return leader !== 0;
  }

  #send(to: NodeId, message: AppMessage): void {
    if (to === this.#options.selfId) this.receive(to, message);
    else this.#options.transport.sendApp(to, message);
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
