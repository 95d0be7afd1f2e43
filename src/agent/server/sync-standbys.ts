/**
 * Sets the list of synchronous standbys and proves with a WAL record that they have caught up. The state is not
 * persisted.
 */

import { parseInheritedList } from "../../control/durability/inherited-list.js";
import { hasSet, sameSet } from "../../control/durability/rules.js";
import type { NodeInput } from "../../control/failover/decisions.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { SyncList } from "../../control/state/durability.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { ServerObservation } from "../../postgres/observation.js";
import { formatSyncList, parseSyncList } from "../../postgres/replication/sync-standbys.js";
import type { LocalServer } from "../../postgres/types.js";
import { type Clock, sleep } from "../runtime/clock.js";

/** How long to wait for the proof before the reconciler observes the server again. */
const proofSliceMs = 200;
/** How often to check the proof. The interval is short because the clients of a new primary are waiting. */
const proofPollMs = 2;

export class SyncStandbys {
  readonly #server: Pick<LocalServer, "setSyncList" | "writeRecord" | "isFlushedBy">;
  readonly #clock: Clock;
  #list: SyncList | null = null;
  /** Set if the members of `#list` were only added to an inherited list. */
  #inheritedAcks: number | undefined;
  /** A WAL record written under `#list`, and whether the list's members have it. */
  #proof: { readonly lsn: Lsn; readonly done: boolean } | null = null;
  /** The previous observation, if it showed a different list. */
  #mismatch: ServerObservation | null = null;

  constructor(server: Pick<LocalServer, "setSyncList" | "writeRecord" | "isFlushedBy">, clock: Clock) {
    this.#clock = clock;
    this.#server = server;
  }

  isInForce(list: SyncList): boolean {
    return this.#list !== null && sameSet(this.#list, list);
  }

  /** Returns the list and its proof as input for `decideNode`. */
  known({ durability }: ControlState, observation: ServerObservation | null): NodeInput["sync"] {
    if (this.#list !== null && this.#isReplaced(this.#list, observation)) this.#list = null;
    const inheritedAcks =
      this.#list === null ? parseInheritedList(observation?.synchronousStandbyNames ?? "")?.acks : this.#inheritedAcks;
    const inherited = inheritedAcks === undefined ? {} : { inheritedAcks };
    if (this.#list !== null)
      return { list: this.#list, provenLsn: this.#proof?.done ? this.#proof.lsn : null, ...inherited };
    if (hasSet(durability)) return { list: null, provenLsn: null };
    // Report the list that the server has. It may be left from an earlier term as primary, or from the source of a
    // clone.
    const { synchronousStandbyNames: names, requiredStandbys: acks } = observation ?? {};
    return { list: parseSyncList(names ?? "") ?? { members: [], acks: acks ?? 0 }, provenLsn: null, ...inherited };
  }

  /**
   * True if the configuration files were overwritten. This takes two observations, because the first may come from a
   * session that has not reloaded since the list was set.
   */
  #isReplaced(list: SyncList, observation: ServerObservation | null): boolean {
    if (observation === null || observation === this.#mismatch || !observation.reachable) return false;
    const { requiredStandbys, synchronousStandbyNames } = observation;
    // If no acknowledgements are required, an operator's own list may be in effect.
    const matches =
      this.#inheritedAcks === undefined
        ? requiredStandbys === list.acks && (list.acks === 0 || synchronousStandbyNames === formatSyncList(list))
        : parseInheritedList(synchronousStandbyNames ?? "") !== null;
    const hadMismatch = this.#mismatch !== null;
    this.#mismatch = matches ? null : observation;
    return hadMismatch && !matches;
  }

  /** Resolves when the list is in effect. @throws ServerError */
  async set(list: SyncList, deadlineMs: number, onProgress?: () => void): Promise<void> {
    this.#list = null;
    this.#proof = null;
    this.#mismatch = null;
    this.#inheritedAcks = await this.#server.setSyncList(list, deadlineMs, onProgress);
    this.#list = list;
  }

  /**
   * Polls for a short time and then yields, because the proof may have to wait for a standby to return.
   * @returns true if the proof is complete
   */
  async prove(list: SyncList, signal: AbortSignal): Promise<boolean> {
    const lsn = this.#proof?.lsn ?? (await this.#server.writeRecord());
    this.#proof ??= { lsn, done: false };
    const untilMs = this.#clock.now() + proofSliceMs;
    while (!(await this.#server.isFlushedBy(list, lsn))) {
      if (signal.aborted || this.#clock.now() > untilMs) return false;
      await sleep(this.#clock, proofPollMs);
    }
    this.#proof = { lsn, done: true };
    return true;
  }
}
