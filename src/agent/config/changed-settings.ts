/**
 * Tracks the cluster-wide settings that a reload has changed on this node, until the cluster adopts them. The record is kept on
 * disk because the agent may exit before it has proposed a change. Values read at server start do not count as changes.
 */

import * as v from "valibot";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { describeError } from "../../control/errors.js";
import type { NodeId } from "../../raft/types.js";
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
  objectors: v.optional(v.array(v.number())),
});
type Kept = v.InferOutput<typeof recordSchema>;

export class ChangedSettings {
  readonly #log: Logger;
  readonly #changed = new Set<ClusterSetting>();
  #objectors: readonly NodeId[] = [];
  #seen: Values;
  #place: { readonly store: StateStore; readonly serverRun: string } | null = null;
  #saving: Promise<void> = Promise.resolve();
  #pendingSaves = 0;

  constructor(first: Values, log: Logger) {
    this.#seen = first;
    this.#log = log;
  }

  /**
   * Continues from the previous agent's record, unless the server has restarted since.
   * @param serverRun identifies this run of the server
   */
  async resume(store: StateStore, serverRun: () => string): Promise<void> {
    const kept = await this.#read(store);
    try {
      this.#place = { store, serverRun: serverRun() };
    } catch (error) {
      // The agent must run even if the server's files are unreadable, because a failover needs it.
      this.#warnOfLoss(error);
      return;
    }
    if (kept?.serverRun === this.#place.serverRun) {
      for (const name of [...kept.changed, ...differing(kept.seen, this.#seen)]) this.#changed.add(name);
      if (kept.seen.synchronous === this.#seen.synchronous) this.#objectors = kept.objectors ?? [];
    }
    this.#save();
  }

  /** Call this after a reload. @returns whether a cluster-wide setting changed */
  note(now: Values): boolean {
    const changed = differing(this.#seen, now);
    this.#seen = now;
    for (const name of changed) this.#changed.add(name);
    if (changed.includes("synchronous")) this.#objectors = [];
    if (changed.length > 0) this.#save();
    return changed.length > 0;
  }

  has(name: ClusterSetting): boolean {
    return this.#changed.has(name);
  }

  /** The nodes that hold up the change of `synchronous`. See `objectorsOf`. */
  get objectors(): readonly NodeId[] {
    return this.#objectors;
  }

  noteObjectors(ids: readonly NodeId[]): void {
    if (ids.join() === this.#objectors.join()) return;
    this.#objectors = ids;
    this.#save();
  }

  /** The cluster has adopted the value. It is not proposed again, so a later change on another node stands. */
  takenOver(name: ClusterSetting): void {
    if (this.#changed.delete(name)) this.#save();
  }

  /**
   * True while a change is not on disk yet, and so must not be proposed. If the cluster adopted it and this agent exited,
   * the next agent would not see a return to the old value as a change.
   */
  get hasUnsavedChange(): boolean {
    return this.#changed.size > 0 && this.#pendingSaves > 0;
  }

  /** Resolves when the record is on disk. */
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

  /** Not awaited: if the write is lost, the next agent detects the same change from the older values. */
  #save(): void {
    if (this.#place === null) return;
    const { store, serverRun } = this.#place;
    const { failoverTimeoutMs, synchronous } = this.#seen;
    const kept: Kept = {
      serverRun,
      seen: { failoverTimeoutMs, synchronous },
      changed: [...this.#changed],
      ...(this.#objectors.length > 0 && { objectors: [...this.#objectors] }),
    };
    this.#pendingSaves++;
    this.#saving = this.#saving
      .then(() => store.writeFile(file, `${JSON.stringify(kept)}\n`))
      .catch((error: unknown) => this.#warnOfLoss(error))
      .finally(() => this.#pendingSaves--);
  }

  #warnOfLoss(error: unknown): void {
    this.#log.warning(
      `could not save the current settings, so a reload during an agent restart may go unnoticed: ${describeError(error)}`,
    );
  }
}

function differing(before: Values, after: Values): ClusterSetting[] {
  return names.filter((name) => before[name] !== after[name]);
}
