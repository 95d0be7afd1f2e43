/** The list of synchronous standbys in this life of the agent: set, in force, and proven by a record. */

import type { NodeInput } from "../../control/decisions.js";
import { hasSet, sameSet } from "../../control/index.js";
import type { ControlState, Lsn, SyncList } from "../../control/types.js";
import { formatSyncList, parseSyncList } from "../../postgres/replication/sync-standbys.js";
import type { LocalServer, ServerObservation } from "../../postgres/types.js";
import { type Clock, sleep } from "../runtime/clock.js";

/** How long a proof is looked for before the server as a whole is looked at again. */
const proofSliceMs = 200;
/** The clients of a new primary wait for it. */
const proofPollMs = 2;

export class SyncStandbys {
  readonly #server: Pick<LocalServer, "setSyncList" | "writeRecord" | "switchWal" | "isFlushedBy">;
  readonly #clock: Clock;
  #list: SyncList | null = null;
  /** A record written under `#list`, and whether its members have it. */
  #proof: { readonly lsn: Lsn; readonly done: boolean } | null = null;
  #hasSwitched = false;
  /** A look at the server that showed another list. */
  #strange: ServerObservation | null = null;

  constructor(server: Pick<LocalServer, "setSyncList" | "writeRecord" | "switchWal" | "isFlushedBy">, clock: Clock) {
    this.#clock = clock;
    this.#server = server;
  }

  isInForce(list: SyncList): boolean {
    return this.#list !== null && sameSet(this.#list, list);
  }

  /** What is known of it, for `decideNode`. */
  known({ durability }: ControlState, observation: ServerObservation | null): NodeInput["sync"] {
    if (this.#list !== null && this.#isReplaced(this.#list, observation)) this.#list = null;
    if (this.#list !== null) return { list: this.#list, provenLsn: this.#proof?.done ? this.#proof.lsn : null };
    if (hasSet(durability)) return { list: null, provenLsn: null };
    // From an earlier primaryship, or from the node that this one was cloned from.
    const { synchronousStandbyNames: names, requiredStandbys: acks } = observation ?? {};
    return { list: parseSyncList(names ?? "") ?? { members: [], acks: acks ?? 0 }, provenLsn: null };
  }

  /**
   * Somebody has written the configuration files anew. One look may come from a session that has not read them since the list
   * was set; a second one has.
   */
  #isReplaced(list: SyncList, observation: ServerObservation | null): boolean {
    if (observation === null || observation === this.#strange || !observation.reachable) return false;
    const { requiredStandbys, synchronousStandbyNames } = observation;
    // Of a list of nobody: an operator's own list may be in force instead.
    const isThere =
      requiredStandbys === list.acks && (list.acks === 0 || synchronousStandbyNames === formatSyncList(list));
    const wasStrange = this.#strange !== null;
    this.#strange = isThere ? null : observation;
    return wasStrange && !isThere;
  }

  /** Resolves when it is in force. @throws ServerError */
  async set(list: SyncList, deadlineMs: number): Promise<void> {
    this.#list = null;
    this.#proof = null;
    this.#strange = null;
    await this.#server.setSyncList(list, deadlineMs);
    this.#list = list;
  }

  /**
   * Looks for a while, then lets others have their turn: it may take as long as a standby needs to come back.
   * @returns whether the proof is there
   */
  async prove(list: SyncList, signal: AbortSignal): Promise<boolean> {
    const lsn = this.#proof?.lsn ?? (await this.#server.writeRecord());
    this.#proof ??= { lsn, done: false };
    const untilMs = this.#clock.now() + proofSliceMs;
    while (!(await this.#server.isFlushedBy(list, lsn))) {
      if (signal.aborted) return false;
      if (this.#clock.now() > untilMs) {
        await this.#switchOnce();
        return false;
      }
      await sleep(this.#clock, proofPollMs);
    }
    this.#proof = { lsn, done: true };
    return true;
  }

  /**
   * A standby that had received the beginning of a long record from the old primary asks for the segment in which that was to end, which
   * this server may not have come to, and does not come to before it has opened.
   */
  async #switchOnce(): Promise<void> {
    if (this.#hasSwitched) return;
    await this.#server.switchWal();
    this.#hasSwitched = true;
  }
}
