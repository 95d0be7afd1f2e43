/**
 * Reports how this node's configuration differs from the primary's, whether or not the cluster configuration is in use.
 * Gossip carries only a digest of each node's profile. The primary's profile is fetched when a digest changes.
 */

import { type ConfigProfile, findDrift } from "../../control/config/drift.js";
import { describeError } from "../../control/errors.js";
import type { Member } from "../../control/state/member.js";
import { currentHolder, isElectable, memberById } from "../../control/state/queries.js";
import type { Finding } from "../../control/values/findings.js";
import type { Network } from "../environment.js";
import { askMember } from "../peers/rpc.js";
import { withTimeout } from "../runtime/clock.js";
import type { ConfigContext } from "./applier.js";
import { parseProfile } from "./messages.js";

type DriftContext = ConfigContext & { readonly network: Pick<Network, "request"> };

/** Lets the other nodes finish the same reload, and keeps out of the way just after a failover. */
const settleMs = 1000;
const retryMs = 10_000;
const checkTimeoutMs = 3000;

export class DriftMonitor {
  /** Empty until the profile has been read. */
  digest = "";
  readonly #context: DriftContext;
  #found: { readonly primary: number; readonly findings: readonly Finding[] } | null = null;
  #inputs = "";
  #dueAtMs = 0;
  #reading: Promise<ConfigProfile | null> | null = null;
  #comparing: Promise<void> | null = null;

  constructor(context: DriftContext) {
    this.#context = context;
  }

  get findings(): readonly Finding[] {
    return this.#found?.primary === currentHolder(this.#context.state()) ? this.#found.findings : [];
  }

  reloaded(): void {
    this.#dueAtMs = this.#context.clock.now() + settleMs;
  }

  /** Call about once a second. It does no I/O unless this node or the primary has changed. */
  poll(): void {
    const { state, gossip, clock } = this.#context;
    const primary = currentHolder(state()) ?? 0;
    const inputs = `${primary} ${gossip.get(primary)?.gossip.config?.digest} ${this.#canCompare()}`;
    if (inputs !== this.#inputs) this.reloaded();
    this.#inputs = inputs;
    if (clock.now() >= this.#dueAtMs && this.#comparing === null) void this.#compare();
  }

  /** Compares now. If that fails or takes too long, the previous findings remain. */
  async check(): Promise<void> {
    const fresh = Promise.resolve(this.#comparing).then(() => this.#compare());
    await withTimeout(this.#context.clock, checkTimeoutMs, fresh);
  }

  /** Null without a running server. Concurrent callers share one read. */
  profile(): Promise<ConfigProfile | null> {
    this.#reading ??= this.#read().finally(() => {
      this.#reading = null;
    });
    return this.#reading;
  }

  async #read(): Promise<ConfigProfile | null> {
    const { configuration, state, selfId, isServerUp } = this.#context;
    const self = memberById(state(), selfId);
    if (configuration === null || self === undefined || !isServerUp()) return null;
    const { profile, digest } = await configuration.profile(state().config?.document.nodes?.[self.name] ?? {}, self);
    this.digest = digest;
    return profile;
  }

  #canCompare(): boolean {
    const { phase, handover } = this.#context.state();
    return phase.kind === "steady" && handover === null && this.#context.isServerUp();
  }

  #compare(): Promise<void> {
    const { state, clock, log } = this.#context;
    const primary = memberById(state(), currentHolder(state()) ?? 0);
    this.#dueAtMs = Number.POSITIVE_INFINITY;
    if (primary === undefined || !this.#canCompare()) return Promise.resolve();
    this.#comparing ??= this.#compareWith(primary)
      .then((findings) => {
        this.#found = { primary: primary.id, findings };
      })
      .catch((error: unknown) => {
        log.debug(`could not compare the configuration with the primary's: ${describeError(error)}`);
        this.#dueAtMs = clock.now() + retryMs;
      })
      .finally(() => {
        this.#comparing = null;
      });
    return this.#comparing;
  }

  async #compareWith(primary: Member): Promise<Finding[]> {
    const { state, selfId, gossip, network } = this.#context;
    const own = await this.profile();
    // An agent without a server gossips no configuration status and has no profile.
    if (own === null || primary.id === selfId || gossip.get(primary.id)?.gossip.config === undefined) return [];
    const theirs = parseProfile(await askMember(network, primary, "profile", {}));
    return findDrift(own, theirs, primary.name, isElectable(memberById(state(), selfId)));
  }
}
