/** Keeps this node's part of the route current: its access rules, and whether it can serve the read address. */

import type { NodeContext } from "../../../agent/context.js";
import type { NodeView } from "../../../control/view/node-view.js";
import type { RouteSources } from "../adapters/route-sources.js";
import { noteReplay, type ReplayProgress, readLagLimitMs, type StandbyClients } from "../state/keeping-up.js";
import type { RouteNode, RouteRule } from "../state/route.js";

export interface OwnNodeOptions extends Pick<NodeContext, "clock"> {
  readonly sources: Pick<RouteSources, "isReplica" | "rulesInForce" | "resolve" | "clients">;
  /** The addresses from which the proxies connect. */
  readonly proxySources: () => readonly string[];
  readonly isServerUp: () => boolean;
  readonly view: () => NodeView;
}

const refreshMs = 250;
const behind: ReplayProgress = { keepsUp: false, goal: null };
const unknownClients: StandbyClients = { busy: [], others: [] };

export class OwnNode {
  readonly #options: OwnNodeOptions;
  #progress = behind;
  /** The last verdict that had a majority and the position of a primary. */
  #keptUp = false;
  #reads: Pick<RouteNode, "isReadable" | "wasKeepingUp"> = { isReadable: false };
  #lagging: StandbyClients | undefined;
  #silentSinceMs: number | null = null;
  #rules: readonly RouteRule[] | undefined;
  #rulesId = "";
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

  /** Changes whenever the rules do, and differs from those of this node's earlier agents. Empty until they have been read. */
  get rulesId(): string {
    return this.#rulesId;
  }

  get condition(): Omit<RouteNode, "name"> {
    return { ...this.#reads, lagging: this.#lagging, rules: this.#rules };
  }

  /** Never rejects. A poll must not wait for it, because the server may hang. */
  async refresh(): Promise<void> {
    const { clock, isServerUp } = this.#options;
    if (clock.now() < this.#dueMs) return;
    this.#dueMs = clock.now() + refreshMs;
    const view = this.#options.view();
    const isLagging = this.#noteProgress(view);
    if (this.#isHung(view)) this.#setLagging(unknownClients);
    else if (!isLagging || !isServerUp()) this.#setLagging(undefined);
    if (this.#isReading || !isServerUp()) return;
    this.#isReading = true;
    const rules = await this.#readRules().catch(() => null);
    if (isLagging) this.#setLagging(await this.#readClients());
    this.#isReading = false;
    if (rules === null || rules === this.#rules) return;
    const isSame = rules.length === this.#rules?.length && JSON.stringify(rules) === JSON.stringify(this.#rules);
    this.#rules = rules;
    if (isSame) return;
    this.#revision++;
    this.#rulesId = `${clock.wallMs()}-${this.#revision}`;
  }

  /** Returns undefined if there are none, as on most delayed standbys. */
  async #readClients(): Promise<StandbyClients | undefined> {
    const clients = await this.#options.sources.clients().catch(() => unknownClients);
    return clients.busy.length + clients.others.length > 0 ? clients : undefined;
  }

  /** The kernel of a hung server still accepts connections, so its sessions would wait without a limit. */
  #isHung({ self }: NodeView): boolean {
    const nowMs = this.#options.clock.now();
    this.#silentSinceMs = self.state === "unreachable" ? (this.#silentSinceMs ?? nowMs) : null;
    return this.#silentSinceMs !== null && nowMs - this.#silentSinceMs >= readLagLimitMs;
  }

  async #readRules(): Promise<readonly RouteRule[] | null> {
    const { sources, proxySources } = this.#options;
    const rules = await sources.rulesInForce();
    return rules && sources.resolve(rules, proxySources);
  }

  /** Returns true if the node is known to lag. A standby that merely takes no new sessions, as in maintenance, does not. */
  #noteProgress(view: NodeView): boolean {
    const { clock, sources } = this.#options;
    const { role, replayLsn, lagBytes, replayDelayMs } = view.self;
    const isStandby = role === "standby" && replayLsn !== null;
    // A node that is cut off cannot know how far behind it is.
    this.#progress = isStandby && view.quorum ? noteReplay(this.#progress, replayLsn, lagBytes, clock.now()) : behind;
    const { keepsUp, goal } = this.#progress;
    if (!isStandby || (view.quorum && lagBytes !== null)) this.#keptUp = keepsUp;
    const takesReads = this.#keptUp && replayDelayMs === undefined && sources.isReplica(view);
    const reads = { isReadable: takesReads && keepsUp, ...(takesReads && !keepsUp && { wasKeepingUp: true as const }) };
    if (JSON.stringify(reads) !== JSON.stringify(this.#reads)) this.#revision++;
    this.#reads = reads;
    return isStandby && !keepsUp && (goal !== null || !view.quorum);
  }

  #setLagging(clients: StandbyClients | undefined): void {
    if (JSON.stringify(clients) !== JSON.stringify(this.#lagging)) this.#revision++;
    this.#lagging = clients;
  }
}
