/**
 * Supplies what `control/failover/collations.ts` compares. The primary records the versions of its collation libraries. A
 * standby finds out whether the data depends on a library, but only while the nodes have different versions of it.
 */

import { protocolOf } from "../../control/consensus/protocol.js";
import { describeError } from "../../control/errors.js";
import { collationDifference, indexCollations } from "../../control/failover/collations.js";
import type { Gossip } from "../../control/peers/gossip.js";
import { currentHolder } from "../../control/state/queries.js";
import { architectureKey } from "../../control/values/architecture.js";
import { type CollationVersions, differingLibraries } from "../../control/values/collations.js";
import { compareLsn, type Lsn } from "../../control/values/lsn.js";
import type { ServerObservation } from "../../postgres/observation.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import { Problems } from "../runtime/logger.js";
import { warnAndRecord } from "./history-notes.js";

type Observation = Pick<
  ServerObservation,
  "reachable" | "inRecovery" | "collations" | "postmasterStartTime" | "receiver" | "replayLsn"
>;

export interface CollationKeeperOptions extends NodeContext {
  readonly server: Pick<LocalServer, "findUnusedLibraries">;
  readonly serverStatus: { readonly observation: Observation | null };
}

/** How often to search again, because the primary may have created an index. */
const searchEveryMs = 60_000;
/** With many databases, the pause is this many times as long as the search. */
const pauseFactor = 20;
const retryMs = 5000;

interface Search {
  /** Changes when the result no longer applies. */
  readonly subject: string;
  readonly unused: readonly string[];
  readonly nextAtMs: number;
}

export class CollationKeeper {
  readonly #options: CollationKeeperOptions;
  readonly #problems: Problems;
  #search: Search | null = null;
  /** Where the primary was when the server first streamed after this start. */
  #firstStream: { readonly startedAt: string | null; readonly endLsn: Lsn } | null = null;
  #isRunning = false;

  constructor(options: CollationKeeperOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
  }

  gossip(): Pick<Gossip, "unusedLibraries"> {
    return this.#search?.unused.length ? { unusedLibraries: this.#search.unused } : {};
  }

  /** Call about once a second. It does no I/O while all nodes have the recorded versions. */
  async poll(): Promise<void> {
    const seen = this.#options.serverStatus.observation;
    if (this.#isRunning || !seen?.reachable) return;
    this.#isRunning = true;
    try {
      if (seen.inRecovery) await this.#searchIfDue(seen);
      else await this.#record(seen.collations);
    } finally {
      this.#isRunning = false;
    }
  }

  async #record(collations: CollationVersions): Promise<void> {
    const { selfId, gossip, submit } = this.#options;
    const state = this.#options.state();
    const { current: token, phase, collations: recorded = {} } = state;
    if (token === null || phase.kind !== "steady" || currentHolder(state) !== selfId || protocolOf(state) < 7) return;
    if (Object.entries(collations).every(([library, version]) => recorded[library] === version)) {
      this.#search = null;
      return;
    }
    const difference = collationDifference({ state, gossip }, selfId);
    const outcome = await submit({ type: "recordCollations", token, collations });
    if (outcome.ok && difference !== null)
      void warnAndRecord(this.#options, `is the primary and ${difference}: rebuild any index that depends on that`);
  }

  async #searchIfDue(seen: Observation): Promise<void> {
    const { server, clock, gossip, sendGossip } = this.#options;
    const state = this.#options.state();
    // Compare with the other standbys too, so that the answer is ready when one of them becomes the primary.
    const others = [
      indexCollations({ state, gossip }),
      ...[...gossip.values()].map((heard) => heard.gossip.collations ?? {}),
    ];
    const differing = new Set(others.flatMap((other) => differingLibraries(seen.collations, other)));
    const libraries = [...differing].filter((library) => library !== architectureKey).sort();
    const isCatchingUp = this.#isCatchingUp(seen);
    if (libraries.length === 0 || isCatchingUp) {
      this.#search = null;
      return;
    }
    const subject = `${seen.postmasterStartTime} ${this.#firstStream?.endLsn} ${libraries}`;
    const startMs = clock.now();
    if (this.#search?.subject === subject && startMs < this.#search.nextAtMs) return;
    try {
      const unused = (await server.findUnusedLibraries?.(libraries)) ?? [];
      const pauseMs = Math.max(searchEveryMs, pauseFactor * (clock.now() - startMs));
      this.#search = { subject, unused, nextAtMs: clock.now() + pauseMs };
      sendGossip();
    } catch (error) {
      // The last answer stands. A catalog may be locked, or a database may just have been dropped.
      this.#search = { subject, unused: this.#search?.unused ?? [], nextAtMs: clock.now() + retryMs };
      this.#problems.warn(`could not find out which collations the indexes use: ${describeError(error)}`);
    }
  }

  /** True while the catalogs may lack an index that was created when this server was down. */
  #isCatchingUp({ receiver, replayLsn, postmasterStartTime: startedAt }: Observation): boolean {
    if (receiver?.status !== "streaming" || receiver.latestEndLsn === null) return false;
    if (this.#firstStream?.startedAt !== startedAt) this.#firstStream = { startedAt, endLsn: receiver.latestEndLsn };
    return compareLsn(replayLsn ?? "0/0", this.#firstStream.endLsn) < 0;
  }
}
