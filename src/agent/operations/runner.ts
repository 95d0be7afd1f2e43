/** Runs the active operation while this node is the Raft leader. All that the next leader needs is in the record. */
import { describeError } from "../../control/errors.js";
import { activeOperation, describeStatus, isRetrying, operationName } from "../../control/operations/progress.js";
import type { Operation } from "../../control/state/operations/record.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { NodeContext } from "../context.js";
import { sleep, waitUntil } from "../runtime/clock.js";
import type { StepContext } from "../steps/step.js";
import { advance } from "./advance.js";

export interface OperationRunnerOptions extends Pick<NodeContext, "clock" | "log" | "state" | "submit" | "gossip"> {
  readonly driver: Pick<RaftDriver, "status">;
}

const retryMs = 200;
/** The pause before a failed step is tried again. */
const retryStepMs = 5000;

export class OperationRunner {
  readonly #options: OperationRunnerOptions;
  readonly #call: StepContext["call"];
  #isBusy = false;

  constructor(options: OperationRunnerOptions, call: StepContext["call"]) {
    this.#options = options;
    this.#call = call;
  }

  get hasWork(): boolean {
    return activeOperation(this.#options.state()) !== undefined;
  }

  /** Call after every change of the state or of the leader. */
  poll(): void {
    if (this.#isBusy || this.#due() === undefined) return;
    this.#isBusy = true;
    void this.#run().finally(() => {
      this.#isBusy = false;
    });
  }

  #due(): Operation | undefined {
    const { state, driver } = this.#options;
    const operation = activeOperation(state());
    return operation !== undefined && driver.status().role === "leader" ? operation : undefined;
  }

  async #run(): Promise<void> {
    const { clock, log, submit, state, gossip } = this.#options;
    for (let operation = this.#due(); operation !== undefined; operation = this.#due()) {
      const id = { operation: operation.id, index: operation.reports.length };
      const isObsolete = () => this.#due() !== operation;
      if (isRetrying(operation) && (await waitUntil(clock, isObsolete, retryStepMs, retryMs))) continue;
      if (operation.baseline === undefined) log.info(`${operationName(operation)} ${describeStatus(operation)}`);
      try {
        const leader = { state, submit, gossip, log };
        const entry = await advance(operation, { clock, call: this.#call, id, leader, isObsolete });
        const isKnown = entry?.type === "abortOperation" && entry.failure?.message === operation.failure?.message;
        if (entry !== null && !(isKnown && isRetrying(operation))) await submit(entry);
      } catch (error) {
        log.warning(`could not record the progress of ${operationName(operation)}: ${describeError(error)}`);
      }
      if (!isObsolete()) await sleep(clock, retryMs);
    }
  }
}
