/** Routes non-Raft peer messages: gossip, lease renewals, position reports, and forwarded proposals and commands. */

import { describeError } from "../control/errors.js";
import type { Gossip } from "../control/peers/gossip.js";
import { isFormerMember } from "../control/state/queries.js";
import type { NodeId } from "../raft/types.js";
import type { AppMessage, Transport } from "../transport/types.js";
import type { Proposer } from "./consensus/proposer.js";
import type { NodeContext } from "./context.js";
import type { LastCommit } from "./failover/last-commit.js";
import type { LeaderLoop } from "./failover/leader-loop.js";
import type { Reconciler } from "./failover/reconciler.js";
import type { GossipTable } from "./peers/gossip.js";
import type { ReturnCalls } from "./peers/return-calls.js";
import type { ConnectionHold } from "./server/connection-hold.js";
import type { LeaseKeeper } from "./server/lease.js";

export interface RouterOptions extends NodeContext {
  readonly transport: Pick<Transport, "connected" | "sendApp">;
  readonly gossipTable: GossipTable;
  readonly connectionHold: ConnectionHold;
  readonly leader: LeaderLoop;
  readonly lease: LeaseKeeper;
  readonly proposer: Proposer;
  readonly lastCommit: Pick<LastCommit, "sender">;
  readonly reconciler: Pick<Reconciler, "walOffered" | "walTaker">;
  readonly returnCalls: Pick<ReturnCalls, "serve" | "answered">;
}

export class Router {
  readonly #options: RouterOptions;
  /** Members that have received gossip on their current connection. */
  readonly #greeted = new Set<NodeId>();

  constructor(options: RouterOptions) {
    this.#options = options;
  }

  receive(from: NodeId, message: AppMessage): void {
    const { gossipTable, connectionHold, leader, lease, proposer, log } = this.#options;
    switch (message.kind) {
      case "gossip": {
        // A removed node stays connected until it is stopped, and must not count as a live member.
        if (isFormerMember(this.#options.state(), from)) return;
        const wasStreaming = gossipTable.gossip.get(from)?.gossip.state === "streaming";
        gossipTable.note(from, message.gossip);
        connectionHold.heard(from, message.gossip);
        if (message.gossip.walOffer || message.gossip.standbyOffer) this.#options.reconciler.walOffered();
        // The election may be waiting to hear where the commits of an exited primary end. A standby that has begun to
        // stream may be due for its vote, or for the synchronous set.
        if (message.gossip.endOf || (message.gossip.state === "streaming" && !wasStreaming)) leader.evaluate();
        return;
      }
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
      case "walRequest":
        void this.#options.lastCommit.sender.serve(from, message);
        return;
      case "wal":
        this.#options.reconciler.walTaker.fetcher.received(from, message);
        return;
      case "propose":
        proposer
          .forward(from, message.requestId, message.command, message.term)
          .catch((error: unknown) => log.warning(`a forwarded command failed: ${describeError(error)}`));
        return;
      case "proposed":
        proposer.answered(message.requestId, message.outcome);
        return;
      case "request":
        void this.#options.returnCalls.serve(from, message.requestId, message.request);
        return;
      case "response":
        this.#options.returnCalls.answered(from, message.requestId, message.response);
        return;
    }
  }

  connected(id: NodeId): void {
    this.#greeted.delete(id);
  }

  /** The first message on a connection also tells the member its last known position, so that it can detect a rollback. */
  sendGossip(gossip: Gossip): void {
    const { gossipTable, selfId, transport } = this.#options;
    gossipTable.note(selfId, gossip);
    for (const id of transport.connected()) {
      const youReached = this.#greeted.has(id) ? undefined : gossipTable.gossip.get(id)?.reached;
      this.#greeted.add(id);
      transport.sendApp(id, { kind: "gossip", gossip: youReached === undefined ? gossip : { ...gossip, youReached } });
    }
  }
}
