/** Applies the rules of `control/server/last-copy.ts` to this node's automatic rejoins, and reports why one waits. */

import {
  isTurnToReclone,
  nodesWithUnknownFacts,
  type OwnSuspicion,
  type RecloneInput,
  suspectSource,
  suspicionFinding,
  turnFinding,
  unknownFactsFinding,
} from "../../control/server/last-copy.js";
import { turnMs } from "../../control/server/restart-turn.js";
import { describeFinding, type Finding } from "../../control/values/findings.js";
import type { Millis } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import { Problems } from "../runtime/logger.js";
import type { NodeRecord } from "../server/node-record.js";

export interface RecloneGuardOptions extends NodeContext {
  readonly record: Pick<NodeRecord, "suspicion" | "saveSuspicion">;
}

export class RecloneGuard {
  readonly #options: RecloneGuardOptions;
  readonly #problems: Problems;
  /** Ahead of the record's if that could not be written. */
  #suspicion: OwnSuspicion | null;
  #unknownSinceMs: Millis | null = null;
  #wantedSinceMs: Millis | null = null;
  #finding: Finding | null = null;
  #askedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: RecloneGuardOptions) {
    this.#options = options;
    this.#suspicion = options.record.suspicion;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  /** `Gossip.wantsCopy`. */
  get wantsCopy(): boolean {
    return this.#isAsking && this.#wantedSinceMs !== null;
  }

  get findings(): readonly Finding[] {
    return this.#isAsking && this.#finding !== null ? [this.#finding] : [];
  }

  /**
   * Resolves with false if `source` is suspect, so that this node must keep its data. Call this first in each attempt to
   * rejoin.
   */
  async trusts(source: string): Promise<boolean> {
    const { record, clock } = this.#options;
    if (!this.#isAsking) {
      this.#wantedSinceMs = null;
      this.#unknownSinceMs = null;
    }
    this.#askedAtMs = clock.now();
    const input = this.#input(source);
    const suspicion = suspectSource(input, this.#suspicion);
    if (suspicion !== null) this.withdraw();
    if (suspicion !== null || this.#wantedSinceMs === null)
      this.#report(suspicion && suspicionFinding(suspicion, input));
    const own = suspicion !== null && "source" in suspicion ? suspicion : null;
    // A rejoin from another source may fail, so the suspicion of the earlier one lasts until this node's data is replaced.
    if (own !== null || this.#suspicion?.source === source) this.#suspicion = own;
    await record.saveSuspicion(this.#suspicion);
    return suspicion === null;
  }

  /** Returns false if a re-clone must wait, because `trusts` may have lacked a fact. */
  knowsFacts(source: string): boolean {
    const { clock, state } = this.#options;
    const input = this.#input(source);
    const nodes = nodesWithUnknownFacts(input);
    this.#unknownSinceMs = nodes.length === 0 ? null : (this.#unknownSinceMs ?? clock.now());
    if (this.#unknownSinceMs === null) return true;
    this.withdraw();
    // Every agent lacks its facts for a few seconds after its start.
    const isLasting = clock.now() - this.#unknownSinceMs >= 2 * turnMs(state().leaseMs);
    this.#report(isLasting ? unknownFactsFinding(nodes, input) : null);
    return false;
  }

  /** True if the facts are known and show no reason to doubt `source`. Unlike the methods above, this reports nothing. */
  clears(source: string): boolean {
    const input = this.#input(source);
    return nodesWithUnknownFacts(input).length === 0 && suspectSource(input, this.#suspicion) === null;
  }

  /** Announces that this node needs a re-clone. Returns true if it may begin. */
  takeTurn(source: string): boolean {
    const { clock, state, selfName } = this.#options;
    this.#wantedSinceMs ??= clock.now();
    const waitedMs = clock.now() - this.#wantedSinceMs;
    const isTurn = isTurnToReclone(this.#input(source), waitedMs);
    this.#report(isTurn || waitedMs < turnMs(state().leaseMs) ? null : turnFinding(selfName));
    return isTurn;
  }

  /** True if a re-clone could begin without an announcement. */
  isTurnFree(source: string): boolean {
    return isTurnToReclone(this.#input(source), 0);
  }

  /**
   * Withdraws the announcement. Call this if the re-clone cannot begin for another reason, so that no standby waits for
   * it.
   */
  withdraw(): void {
    this.#wantedSinceMs = null;
  }

  /**
   * True if the reconciler has recently asked for a rejoin. It asks at every poll for as long as the rejoin is needed.
   */
  get #isAsking(): boolean {
    const { clock, state } = this.#options;
    return clock.now() - this.#askedAtMs <= 2 * turnMs(state().leaseMs);
  }

  #input(source: string): RecloneInput {
    const { state, gossip, clock, selfId, selfName } = this.#options;
    return { state: state(), gossip, now: clock.now(), selfId, selfName, source };
  }

  #report(finding: Finding | null): void {
    this.#finding = finding;
    if (finding !== null) this.#problems.warn(`this node ${describeFinding(finding)}. ${finding.fix}`);
  }
}
