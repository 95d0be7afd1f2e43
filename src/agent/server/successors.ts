/**
 * Tells the primary's server which standbys logical replication must wait for and what its timeline switches discarded, and
 * reports the problems of its streams.
 */

import { describeError } from "../../control/errors.js";
import { expectedHandicapOf } from "../../control/failover/handicap.js";
import { knownSwitches } from "../../control/failover/lineage/switches.js";
import type { Gossip } from "../../control/peers/gossip.js";
import {
  checkStreams,
  consumerTimeoutMs,
  type Pursuit,
  pursue,
  type SuccessorInput,
  successorsOf,
} from "../../control/server/successors.js";
import type { Promotion } from "../../control/state/promotion.js";
import { currentHolder } from "../../control/state/queries.js";
import type { Finding } from "../../control/values/findings.js";
import type { Millis, NodeId } from "../../raft/types.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { NodeContext } from "../context.js";
import type { Link } from "../link.js";
import type { GossipTable } from "../peers/gossip.js";
import { singleFlight } from "../runtime/single-flight.js";
import type { SlotKeeper } from "./slots.js";
import type { ServerStatus } from "./status.js";

export interface SuccessorKeeperOptions extends NodeContext {
  readonly link: Pick<Link, "setSuccessors">;
  readonly driver: Pick<RaftDriver, "status">;
  readonly gossipTable: Pick<GossipTable, "isAlive" | "isNew">;
  readonly slots: Pick<SlotKeeper, "isCascaded">;
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly serverStatus: Pick<ServerStatus, "observation">;
}

export class SuccessorKeeper {
  hasWork = true;
  readonly #options: SuccessorKeeperOptions;
  #pursuits = new Map<NodeId, Pursuit>();
  #findings: readonly Finding[] = [];
  /**
   * When logical replication last waited for each standby. This is kept after the lease ends, for the next election.
   */
  #reliedOnAtMs: Map<NodeId, Millis> | null = null;
  /** The promotions from which the server's list of timeline switches was made. */
  #listedFrom: readonly Promotion[] | null = null;

  constructor(options: SuccessorKeeperOptions) {
    this.#options = options;
  }

  get findings(): readonly Finding[] {
    return this.#findings;
  }

  gossip(): Pick<Gossip, "reliedOn"> {
    return this.#reliedOnAtMs === null ? {} : { reliedOn: [...this.#reliedOnAtMs.keys()] };
  }

  /** Call about once a second. */
  tick(): void {
    void this.#update();
  }

  readonly #update = singleFlight(async () => {
    const { link, log, state, selfId } = this.#options;
    this.hasWork = currentHolder(state()) === selfId;
    if (state().lastGranted?.holder !== selfId) this.#reliedOnAtMs = null;
    const input = this.#input();
    if (input === null) {
      this.#findings = [];
      return;
    }
    this.#pursuits = pursue(input, this.#pursuits);
    const successors = successorsOf(input, this.#pursuits);
    const { promotions } = input.state;
    const switches = promotions === this.#listedFrom ? null : knownSwitches(input.state);
    try {
      const streams = await link.setSuccessors(switches === null ? successors : { ...successors, switches });
      if (switches !== null) this.#listedFrom = promotions;
      this.#noteReliance(input, streams.isUsed ? successors.members : []);
      this.#findings = checkStreams(input, successors, streams);
    } catch (error) {
      log.debug(`could not name the standbys that logical replication waits for: ${describeError(error)}`);
    }
  });

  /**
   * Records the standbys that logical replication waits for. A former one stays listed for as long as the others may
   * lag.
   */
  #noteReliance({ state, now }: SuccessorInput, members: readonly NodeId[]): void {
    const recent = [...(this.#reliedOnAtMs ?? [])].filter(([, atMs]) => now - atMs <= consumerTimeoutMs(state.leaseMs));
    this.#reliedOnAtMs = new Map([...recent, ...members.map((id) => [id, now] as const)]);
  }

  /**
   * Returns null unless this node is the primary. A new agent also returns null until it has heard from its peers, and
   * the server keeps its last list meanwhile.
   */
  #input(): SuccessorInput | null {
    const { selfId, driver, gossipTable, gossip, slots, readBarrier, serverStatus, clock } = this.#options;
    const state = this.#options.state();
    const flushLsn = serverStatus.observation?.inRecovery === false ? serverStatus.observation.flushLsn : null;
    if (flushLsn === null || currentHolder(state) !== selfId) return null;
    if (gossipTable.isNew || !readBarrier.caughtUp) return null;
    return {
      state,
      selfId,
      voters: driver.status().config.voters,
      now: clock.now(),
      flushLsn,
      reported: (id) => (gossipTable.isAlive(id) ? gossip.get(id)?.gossip : undefined),
      isCascaded: (id) => slots.isCascaded(id),
      handicapOf: (member) => expectedHandicapOf({ state, gossip }, member),
    };
  }
}
