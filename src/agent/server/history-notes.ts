/** Records in the cluster's history what this node has done to its own files. */

import type { HistoryFact } from "../../control/state/control-state.js";
import type { CommandBody, Outcome } from "../../control/state/entries.js";
import { describeArchiveGap } from "../../control/state/history-texts.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { DisabledLine } from "../../postgres/config/rejected-lines.js";
import type { NodeContext } from "../context.js";
import type { Logger } from "../runtime/logger.js";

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
  readonly #pending: string[] = [];
  #isSubmitting = false;

  constructor(log: Logger) {
    this.#log = log;
  }

  lineDisabled(node: string, { file, line, error, backup }: DisabledLine): void {
    const what = `disabled ${line === 0 ? "" : `line ${line} of `}"${file}" because it blocked a reload (${error}); the original file is "${backup}"`;
    this.#log.warning(what);
    if (this.#pending.length < maxPending) this.#pending.push(`Node ${node} ${what}.`);
  }

  get hasWork(): boolean {
    return this.#pending.length > 0;
  }

  /** Call this periodically. A note stays pending while there is no leader. */
  async flush(submit: (command: CommandBody) => Promise<Outcome>): Promise<void> {
    if (this.#isSubmitting) return;
    this.#isSubmitting = true;
    try {
      while (this.#pending[0] !== undefined && (await submit({ type: "notice", text: this.#pending[0] })).ok) {
        this.#pending.shift();
      }
    } finally {
      this.#isSubmitting = false;
    }
  }
}
