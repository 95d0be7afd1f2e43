/** Keeps a slot for every other data node, so that this server still has the WAL that they need next; and logical slots. */

import { describeError } from "../../control/errors.js";
import { currentHolder, memberById, mustLetGo, newerToken, tokensEqual } from "../../control/index.js";
import type { Lsn, Token } from "../../control/types.js";
import type { LocalServer, ServerObservation, SlotsFound } from "../../postgres/types.js";
import type { Millis, NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { Postmaster } from "../environment.js";
import type { GossipTable } from "../peers/gossip.js";
import { Problems } from "../runtime/logger.js";
import { singleFlight } from "../runtime/single-flight.js";
import type { HealthMonitor } from "./health.js";

export interface SlotKeeperOptions extends NodeContext {
  readonly server: Pick<LocalServer, "maintainSlots" | "keepLogicalSlots">;
  readonly postmaster: Pick<Postmaster, "oldestWalLsn" | "redoLsn">;
  readonly peerStatus: Pick<GossipTable, "isAlive">;
  readonly health: Pick<HealthMonitor, "walSpace">;
  readonly reconciler: { readonly observation: ServerObservation | null; readonly leaving: boolean };
}

/** Of the regular rounds of a standby that has nothing to do but to move its slots on: they keep some seconds of WAL more. */
const settledRoundEvery = 3;

export class SlotKeeper {
  readonly #options: SlotKeeperOptions;
  #oldestLsn: Lsn | null = null;
  #found: SlotsFound = { hasFailoverSlots: false, foreign: [] };
  #lastToken: Token | null = null;
  /** Of each member that is neither the primary nor streams: since the first look that found it so. */
  readonly #goneSinceMs = new Map<NodeId, Millis>();
  readonly #problems: Problems;
  /** All was well when the last round began, and it has succeeded. */
  #wasSettled = false;
  #roundsLeftOut = 0;

  constructor(options: SlotKeeperOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  /** Where the oldest WAL that this server still has begins; null: not known yet. */
  get oldestLsn(): Lsn | null {
    return this.#oldestLsn;
  }

  /** Slots of this server that are not its members'. */
  get found(): SlotsFound {
    return this.#found;
  }

  /** Every few seconds. */
  regularRound(): void {
    if (this.#wasSettled && this.#isSettled() && ++this.#roundsLeftOut < settledRoundEvery) return;
    this.#roundsLeftOut = 0;
    this.#noteOldestWal();
    void this.maintain();
  }

  /** A standby in a cluster where all stream, with room for WAL, and without failover slots to keep in step. */
  #isSettled(): boolean {
    const { reconciler, selfId, state, gossip } = this.#options;
    const { phase, members } = state();
    const holder = currentHolder(state());
    if (phase.kind !== "steady" || holder === null || reconciler.observation?.receiver?.status !== "streaming")
      return false;
    // A whole switchover may fall between two rounds.
    if (!tokensEqual(this.#token(), this.#lastToken)) return false;
    if (this.#isVolumeFull() || gossip.get(holder)?.gossip.failoverSlots === true) return false;
    return members.every(({ id, kind }) => kind !== "data" || id === selfId || this.#isHere(id));
  }

  #isVolumeFull(): boolean {
    const { walSpace } = this.#options.health;
    return walSpace !== null && mustLetGo(walSpace);
  }

  #isHere(id: NodeId): boolean {
    const said = this.#options.gossip.get(id)?.gossip;
    return this.#options.peerStatus.isAlive(id) && (said?.role === "primary" || said?.state === "streaming");
  }

  readonly #noteOldestWal = singleFlight(async () => {
    const { postmaster, log } = this.#options;
    await postmaster.oldestWalLsn().then(
      (lsn) => {
        this.#oldestLsn = lsn;
      },
      (error: unknown) => log.warning(`looking at pg_wal: ${describeError(error)}`),
    );
  });

  /** A new primary's standbys can not stream before their slots are there: it does not wait for the next round. */
  maintainIfPromoted(): void {
    const token = this.#token();
    if (token !== null && !tokensEqual(token, this.#lastToken)) void this.maintain();
  }

  /** Never rejects: what goes wrong is logged, and tried again in the next round. */
  async maintain(): Promise<void> {
    const { reconciler, state, server, gossip, peerStatus } = this.#options;
    const token = this.#token();
    if (!reconciler.observation?.reachable || reconciler.leaving || token === null) return;
    this.#lastToken = token;
    this.#wasSettled = false;
    const isSettled = this.#isSettled();
    const isFull = this.#isVolumeFull();
    const isStandby = reconciler.observation.inRecovery === true;
    const members = this.#others().map((id) => {
      const isAway = this.#isAway(id);
      const said = peerStatus.isAlive(id) ? gossip.get(id)?.gossip : undefined;
      // One whose receiver is only interrupted has its readers still.
      const isDown = isAway && (said === undefined || said.role === "stopped");
      // Not one in rejoin: its copy may be using the slot. What it said last may be a lease old.
      const noReceiverForMs = isAway && said?.state === "in recovery" ? 2 * state().leaseMs : undefined;
      // That of one that is gone stays unused, so that PostgreSQL can end it (idle_replication_slot_timeout).
      const confirmedLsn = peerStatus.isAlive(id) ? this.#confirmedLsn(id, token) : null;
      return { id, confirmedLsn, letGo: isAway && isFull, hasNoReaders: isDown || isStandby, noReceiverForMs };
    });
    await server
      .maintainSlots({ token, members, isChosen: this.#isChosen(token) })
      .then(() => this.#keepLogical(token))
      .then(
        () => {
          this.#wasSettled = isSettled;
          this.#problems.forget();
        },
        (error: unknown) => this.#tell(error),
      );
  }

  #tell(error: unknown): void {
    this.#problems.tell(`replication slots: ${describeError(error)}`);
  }

  /** The members that have a slot here. */
  #others(): NodeId[] {
    const { state, selfId } = this.#options;
    return state().members.flatMap(({ id, kind }) => (kind === "data" && id !== selfId ? [id] : []));
  }

  /** `MemberSlots.isChosen`. */
  #isChosen(token: Token): boolean {
    const { reconciler, selfId, state } = this.#options;
    const seen = reconciler.observation;
    return seen?.inRecovery === true && currentHolder(state()) === selfId && !tokensEqual(seen.markerToken, token);
  }

  /** What the slots are named after: the newest marker in the data, or the promotion that is about to write its own. */
  #token(): Token | null {
    const state = this.#options.state();
    const marker = this.#options.reconciler.observation?.markerToken ?? null;
    // A log that is not applied to its end knows of too few members, and their slots would be dropped.
    if (memberById(state, this.#options.selfId) === undefined) return null;
    if (newerToken(state.current, marker) !== state.current) return null;
    const promoted = currentHolder(state) === this.#options.selfId ? state.current : null;
    return newerToken(marker, promoted);
  }

  /**
   * To be asked at each look. Gone, or not streaming, for a lease: also a node that is being copied, since without a primary its
   * copy would be of no use. But not who turns to a new primary, or whom this agent has not heard of since it was started: that
   * one is back in a moment, and needs its WAL.
   */
  #isAway(id: NodeId): boolean {
    const { state, clock } = this.#options;
    if (this.#isHere(id)) {
      this.#goneSinceMs.delete(id);
      return false;
    }
    // Not since it was last here: between two looks there may be more than a lease.
    const sinceMs = this.#goneSinceMs.get(id) ?? clock.now();
    this.#goneSinceMs.set(id, sinceMs);
    return clock.now() - sinceMs > state().leaseMs;
  }

  async #keepLogical(token: Token): Promise<void> {
    const { reconciler, state, gossip, peerStatus, server } = this.#options;
    const holder = currentHolder(state());
    const { observation } = reconciler;
    const streaming = [...gossip].flatMap(([id, { gossip: said }]) =>
      said.state === "streaming" && tokensEqual(said.token, token) && peerStatus.isAlive(id) ? [id] : [],
    );
    this.#found = await server.keepLogicalSlots({
      token,
      streaming,
      following: observation?.receiver?.status === "streaming" && tokensEqual(observation.markerToken, state().current),
      upstreamHasFailoverSlots: holder !== null && gossip.get(holder)?.gossip.failoverSlots === true,
    });
  }

  /**
   * Up to where a member certainly needs nothing more from this node; null: not known, its slot stays where it is. It
   * counts only what is said in the same history: a position of before a promotion may be past its fork, and such a node
   * will be rewound, from the last checkpoint that both have. For the primary it is this node's own restart point, for the
   * same reason, should the primary lose.
   */
  #confirmedLsn(id: NodeId, token: Token): Lsn | null {
    const { gossip, postmaster, log } = this.#options;
    const said = gossip.get(id)?.gossip;
    if (said === undefined || !tokensEqual(said.token, token)) return null;
    if (said.role !== "primary") return said.replayLsn;
    try {
      return postmaster.redoLsn();
    } catch (error) {
      // The server writes it without a lock against readers; the slot is moved on at the next look.
      log.debug(`pg_control: ${describeError(error)}`);
      return null;
    }
  }
}
