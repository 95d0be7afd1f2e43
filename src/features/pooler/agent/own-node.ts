/** Keeps this node's part of the route current: its access rules, and whether it can serve the read address. */

import type { NodeContext } from "../../../agent/context.js";
import type { NodeView } from "../../../control/view/node-view.js";
import type { RouteSources } from "../process/route-sources.js";
import { noteReplay, type ReplayProgress } from "../state/keeping-up.js";
import type { RouteNode, RouteRule } from "../state/route.js";

export interface OwnNodeOptions extends Pick<NodeContext, "clock"> {
  readonly sources: Pick<RouteSources, "isReplica" | "rulesInForce" | "resolve">;
  /** The addresses from which the proxies connect. */
  readonly proxySources: () => readonly string[];
  readonly isServerUp: () => boolean;
  readonly view: () => NodeView;
}

const refreshMs = 250;
const behind: ReplayProgress = { keepsUp: false, goal: null };

export class OwnNode {
  readonly #options: OwnNodeOptions;
  #progress = behind;
  #rules: readonly RouteRule[] | undefined;
  #isReading = false;
  #dueMs = 0;
  #revision = 0;

  constructor(options: OwnNodeOptions) {
    this.#options = options;
  }

  /** Changes whenever `condition` does. */
  get revision(): number {
    return this.#revision;
  }

  get condition(): Omit<RouteNode, "name"> {
    return { isReadable: this.#progress.keepsUp, rules: this.#rules };
  }

  /** Never rejects. A poll must not wait for it, because the server may hang. */
  async refresh(): Promise<void> {
    const { clock, isServerUp } = this.#options;
    if (clock.now() < this.#dueMs) return;
    this.#dueMs = clock.now() + refreshMs;
    this.#noteProgress();
    if (this.#isReading || !isServerUp()) return;
    this.#isReading = true;
    const rules = await this.#readRules().catch(() => null);
    this.#isReading = false;
    if (rules === null || JSON.stringify(rules) === JSON.stringify(this.#rules)) return;
    this.#rules = rules;
    this.#revision++;
  }

  async #readRules(): Promise<RouteRule[] | null> {
    const { sources, proxySources } = this.#options;
    const rules = await sources.rulesInForce();
    return rules && sources.resolve(rules, proxySources());
  }

  #noteProgress(): void {
    const { clock, sources } = this.#options;
    const view = this.#options.view();
    const { replayLsn, lagBytes, replayDelayMs } = view.self;
    const before = this.#progress;
    // A node that is cut off cannot know how far behind it is.
    const isFit = replayLsn !== null && replayDelayMs === undefined && view.quorum && sources.isReplica(view);
    this.#progress = isFit ? noteReplay(before, replayLsn, lagBytes, clock.now()) : behind;
    if (this.#progress.keepsUp !== before.keepsUp) this.#revision++;
  }
}
