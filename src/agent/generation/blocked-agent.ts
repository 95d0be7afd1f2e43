/**
 * The work of a blocked agent: the vote-only agent that `prepare` runs while the server must not start (`start-blocker.ts`). It waits
 * for the outcome of the stop, settles any staged data, and gives its verdict once the server may start or a rejoin is ordered.
 */

import { catchUp } from "../../control/failover/catch-up.js";
import { isOutdated } from "../../control/generation/rules.js";
import type { Gossip } from "../../control/peers/gossip.js";
import { currentHolder, unclaimedPermit } from "../../control/state/queries.js";
import type { Verdict } from "../../lifecycle/verdict.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { NodeContext } from "../context.js";
import type { DataDirectory } from "../environment.js";
import { describeWithHint } from "../errors.js";
import type { Reconciler } from "../failover/reconciler.js";
import type { GossipTable } from "../peers/gossip.js";
import { sleep } from "../runtime/clock.js";
import type { NodeRecord } from "../server/node-record.js";
import type { RestartInPlace } from "../server/restart-in-place.js";
import type { ServerStatus } from "../server/status.js";
import type { Staging } from "./staging.js";
import type { StartBlocker } from "./start-blocker.js";

export interface BlockedAgentOptions extends NodeContext {
  readonly dataDirectory: DataDirectory | undefined;
  readonly randomUuid: () => string;
  readonly driver: Pick<RaftDriver, "status" | "campaign">;
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly gossipTable: Pick<GossipTable, "mayLive">;
  readonly startBlocker: Pick<StartBlocker, "write">;
  readonly staging: Pick<Staging, "isDecided" | "settle" | "cleanUp" | "expectNewData" | "stagedFor">;
  readonly inPlace: Pick<RestartInPlace, "claimAfterHold">;
  readonly record: NodeRecord;
  readonly serverStatus: Pick<ServerStatus, "rejoining">;
  readonly reconciler: Pick<Reconciler, "rejoinOutdated" | "isRecloneAsked">;
}

const pollMs = 200;
const retryMs = 2000;
/** After a stop, the leader and the other blocked agents wait this long for a live primary to claim its restart. */
const claimWaitMs = 30_000;

const outdated = "its data is from before the last restore or upgrade";

export class BlockedAgent {
  readonly #options: BlockedAgentOptions;
  /** Why the server is kept down; null in any other agent. */
  #why: string | null = null;
  #stoppedAtMs = 0;
  #wake = new AbortController();

  constructor(options: BlockedAgentOptions) {
    this.#options = options;
  }

  gossip(): Pick<Gossip, "held" | "stagedFor" | "restartWaitMs"> {
    if (this.#why === null) return {};
    const { stagedFor } = this.#options.staging;
    const restartWaitMs = Math.floor(this.#claimWaitLeftMs);
    return { held: this.#why, ...(stagedFor && { stagedFor }), ...(restartWaitMs > 0 && { restartWaitMs }) };
  }

  stateChanged(): void {
    // Pass a reason, or every call would create an exception with a stack trace.
    this.#wake.abort("changed");
  }

  async run(): Promise<Verdict> {
    const { clock, driver, selfId } = this.#options;
    this.#stoppedAtMs = clock.now();
    this.#tell("it is waiting for a majority to learn the outcome of a restore or upgrade");
    if (driver.status().config.voters.every((id) => id === selfId)) driver.campaign();
    for (;;) {
      this.#wake = new AbortController();
      try {
        const verdict = await this.#step();
        if (verdict !== null) return verdict;
        await sleep(clock, pollMs, this.#wake.signal);
      } catch (error) {
        this.#tell(describeWithHint(error), "warning");
        await sleep(clock, retryMs);
      }
    }
  }

  /** Returns null while the wait goes on. */
  async #step(): Promise<Verdict | null> {
    const { state, readBarrier, staging, record, clock } = this.#options;
    if (!readBarrier.caughtUp) return null;
    // Nothing may be awaited between the last poll of the staged data and the decision.
    while (staging.isDecided) await staging.settle();
    const { stop, generation } = state();
    if (stop !== undefined) {
      this.#stoppedAtMs = clock.now();
      this.#tell(`operation ${stop.operation} has stopped the cluster`);
      await staging.cleanUp();
      return null;
    }
    return isOutdated(generation?.token, record) ? this.#catchUp() : this.#release();
  }

  async #catchUp(): Promise<Verdict | null> {
    const { state, gossip, selfId, config, staging, startBlocker, reconciler, serverStatus, record } = this.#options;
    await staging.expectNewData();
    this.#tell(`${outdated}, and it is waiting to rejoin from the primary`);
    const isSameDatabase = config().server.systemIdentifier === state().systemIdentifier;
    const mayRewind = isSameDatabase && record.rejoinUnder(null) === null && !reconciler.isRecloneAsked;
    await startBlocker.write();
    const action = state().stop ? null : catchUp({ state: state(), gossip, selfId, node: record, mayRewind });
    if (action !== null) await reconciler.rejoinOutdated(action);
    return serverStatus.rejoining ? { kind: "rejoin" } : null;
  }

  async #release(): Promise<Verdict | null> {
    const { state, selfId, gossipTable, dataDirectory, inPlace, randomUuid } = this.#options;
    const primary = currentHolder(state());
    this.#tell("its server is about to start");
    // Wait for the primary's claim. It needs a majority, which the blocked agents would take away by exiting together.
    const isAwaited = primary !== null && primary !== selfId && gossipTable.mayLive(primary);
    if (isAwaited && unclaimedPermit(state()) !== null && this.#claimWaitLeftMs > 0) return null;
    const lsn = primary === selfId ? ((await dataDirectory?.cleanShutdownLsn()) ?? null) : null;
    const isClaimed = await inPlace.claimAfterHold(lsn, randomUuid());
    return isClaimed && lsn !== null ? { kind: "primary", shutdownLsn: lsn } : { kind: "standby" };
  }

  get #claimWaitLeftMs(): number {
    return this.#stoppedAtMs + claimWaitMs - this.#options.clock.now();
  }

  #tell(why: string, level: "info" | "warning" = "info"): void {
    if (why === this.#why) return;
    this.#why = why;
    this.#options.log[level](`this node's server stays down: ${why}`);
    this.#options.sendGossip();
  }
}
