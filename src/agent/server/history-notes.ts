/** Records in the cluster's history what this node has done to its own files, and its outages as the primary. */

import { Outages, outageNotice } from "../../control/diagnosis/outages.js";
import type { HistoryFact } from "../../control/state/control-state.js";
import type { CommandBody, Outcome } from "../../control/state/entries.js";
import { describeArchiveGap } from "../../control/state/history-texts.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { DisabledLine } from "../../postgres/config/rejected-lines.js";
import type { ServerObservation } from "../../postgres/observation.js";
import type { NodeContext } from "../context.js";
import type { Logger } from "../runtime/logger.js";
import type { LeaseKeeper } from "./lease.js";

type Context = Pick<NodeContext, "log" | "submit" | "selfName">;

/** Logs a warning and makes one attempt to add it to the history. `what` follows the node's name. */
export function warnAndRecord({ log, submit, selfName }: Context, what: string, fact?: HistoryFact): Promise<Outcome> {
  log.warning(`this node ${what}`);
  return submit({ type: "notice", text: `Node ${selfName} ${what}.`, ...(fact && { fact }) });
}

/** Like `warnAndRecord`, for WAL that a restore may be unable to pass. */
export function recordArchiveGap(context: Context, what: string, damagedAfter?: Lsn): Promise<Outcome> {
  const problem = `Node ${context.selfName} ${what}`;
  const fact: HistoryFact = { kind: "archiveGap", problem, ...(damagedAfter && { damagedAfter }) };
  return warnAndRecord(context, describeArchiveGap(what), fact);
}

/** History is short, and one damaged file must not fill it. The log has every line. */
const maxPending = 10;

export class HistoryNotes {
  readonly #log: Logger;
  readonly #pending: CommandBody[] = [];
  readonly #outages = new Outages();
  #observation: ServerObservation | null = null;
  #isSubmitting = false;

  constructor(log: Logger) {
    this.#log = log;
  }

  lineDisabled(node: string, { file, line, error, backup }: DisabledLine): void {
    const what = `disabled ${line === 0 ? "" : `line ${line} of `}"${file}" because it blocked a reload (${error}); the original file is "${backup}"`;
    this.#log.warning(what);
    if (this.#pending.length < maxPending) this.#pending.push({ type: "notice", text: `Node ${node} ${what}.` });
  }

  /** Call this periodically on an open primary, with its newest observation. Returns true if it has added a note. */
  watchWrites(
    { state, selfName, clock }: Pick<NodeContext, "state" | "selfName" | "clock">,
    { token, live }: Pick<LeaseKeeper, "token" | "live">,
    observation: ServerObservation | null,
  ): boolean {
    if (observation === this.#observation || observation?.lapses === undefined || token === null) return false;
    this.#observation = observation;
    const { lapses, oldestCommitWaitMs = 0 } = observation;
    this.#outages.note({ token, isLeaseLive: live, lapsedMs: lapses.totalMs, oldestCommitWaitMs });
    const outage = this.#outages.take(clock.now());
    if (outage !== null) this.#pending.push(outageNotice(state(), selfName, outage));
    return outage !== null;
  }

  get hasWork(): boolean {
    return this.#pending.length > 0;
  }

  /** Call this periodically. A note stays pending while there is no leader. */
  async flush(submit: (command: CommandBody) => Promise<Outcome>): Promise<void> {
    if (this.#isSubmitting) return;
    this.#isSubmitting = true;
    try {
      while (this.#pending[0] !== undefined && (await submit(this.#pending[0])).ok) {
        this.#pending.shift();
      }
    } finally {
      this.#isSubmitting = false;
    }
  }
}
