/**
 * Which of the cluster's settings a reload has changed on this node, until the cluster has taken them over. Only a change counts,
 * and the agent that is there at the reload may be starting, or end before it has proposed anything: each leaves the next one
 * what it has seen. A server that starts has changed nothing, whatever its files say.
 */

import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import type { AgentConfig } from "../../control/types.js";
import type { StateStore } from "../environment.js";
import type { Logger } from "../runtime/logger.js";

const file = "changed-settings";
const names = ["failoverTimeoutMs", "synchronous"] as const;
export type ClusterSetting = (typeof names)[number];
type Values = Pick<AgentConfig, ClusterSetting>;

const recordSchema = v.object({
  serverRun: v.string(),
  seen: v.object({ failoverTimeoutMs: v.number(), synchronous: v.picklist(["async", "quorum"]) }),
  changed: v.array(v.picklist(names)),
});
type Kept = v.InferOutput<typeof recordSchema>;

export class ChangedSettings {
  readonly #log: Logger;
  readonly #changed = new Set<ClusterSetting>();
  #seen: Values;
  #place: { readonly store: StateStore; readonly serverRun: string } | null = null;
  #saving: Promise<void> = Promise.resolve();

  constructor(first: Values, log: Logger) {
    this.#seen = first;
    this.#log = log;
  }

  /**
   * Goes on where the agent before this one has stopped, if that was beside the same server.
   * @param serverRun tells this run of the server from every other one
   */
  async resume(store: StateStore, serverRun: () => string): Promise<void> {
    const kept = await this.#read(store);
    try {
      this.#place = { store, serverRun: serverRun() };
    } catch (error) {
      // Beside a server whose files can not be read this agent is needed all the more.
      this.#warnOfLoss(error);
      return;
    }
    if (kept?.serverRun === this.#place.serverRun) {
      for (const name of [...kept.changed, ...differing(kept.seen, this.#seen)]) this.#changed.add(name);
    }
    this.#save();
  }

  /** After a reload. @returns whether it has changed any of them */
  note(now: Values): boolean {
    const changed = differing(this.#seen, now);
    this.#seen = now;
    for (const name of changed) this.#changed.add(name);
    if (changed.length > 0) this.#save();
    return changed.length > 0;
  }

  has(name: ClusterSetting): boolean {
    return this.#changed.has(name);
  }

  /** The cluster has it. Once is enough: what an operator changes on another node after that stays. */
  takenOver(name: ClusterSetting): void {
    if (this.#changed.delete(name)) this.#save();
  }

  /** Resolves when the next agent would find all that this one knows. */
  get saved(): Promise<void> {
    return this.#saving;
  }

  async #read(store: StateStore): Promise<Kept | null> {
    try {
      const text = await store.readFile(file);
      return text === null ? null : v.parse(recordSchema, JSON.parse(text));
    } catch (error) {
      this.#log.warning(`replacing invalid state file "${file}": ${describeError(error)}`);
      return null;
    }
  }

  /** Nobody waits for it: an agent that ends before has left the older values, in which the next one sees the same change. */
  #save(): void {
    if (this.#place === null) return;
    const { store, serverRun } = this.#place;
    const { failoverTimeoutMs, synchronous } = this.#seen;
    const kept: Kept = { serverRun, seen: { failoverTimeoutMs, synchronous }, changed: [...this.#changed] };
    this.#saving = this.#saving
      .then(() => store.writeFile(file, `${JSON.stringify(kept)}\n`))
      .catch((error: unknown) => this.#warnOfLoss(error));
  }

  #warnOfLoss(error: unknown): void {
    this.#log.warning(`a reload while this agent is restarted may go unnoticed: ${describeError(error)}`);
  }
}

function differing(before: Values, after: Values): ClusterSetting[] {
  return names.filter((name) => before[name] !== after[name]);
}
