/**
 * Starts each optional feature when it is first needed, and passes the agent's events to those that have started. Every call
 * of a feature's code runs in its `OptionalPart`, so that an exception suspends only that feature.
 */

import { isUnapplied } from "../control/consensus/feature-entries.js";
import { applyCommand } from "../control/consensus/state.js";
import { describeError } from "../control/errors.js";
import { featureWithEntry, stateFeatures } from "../control/features.js";
import type { Gossip } from "../control/peers/gossip.js";
import type { HeardGossip } from "../control/peers/heard.js";
import type { ControlState, Unapplied } from "../control/state/control-state.js";
import type { Command } from "../control/state/entries.js";
import { type Refusal, refusal } from "../control/state/outcome.js";
import type { Finding } from "../control/values/findings.js";
import type { Token } from "../control/values/token.js";
import type { NodeView } from "../control/view/node-view.js";
import type { RuleReview } from "../postgres/cluster-config/types.js";
import { checkFeatureGossip } from "../transport/fields.js";
import { CommandError } from "./errors.js";
import type { DrainParticipants } from "./failover/switchover.js";
import { commandContextFor, hasUnapplied, memberFor } from "./feature-powers.js";
import { type AgentFeature, agentFeatures, type FeatureMember, featureWithCommand, type Running } from "./features.js";
import { execute } from "./requests/command.js";
import type { Args, CommandContext } from "./requests/context.js";
import type { OptionalPart } from "./runtime/containment.js";
import type { Scheduler } from "./runtime/scheduler.js";

type Options = FeatureMember & { readonly periodic: Pick<Scheduler, "every" | "wake"> };

interface Started {
  readonly feature: AgentFeature;
  readonly running: Running;
  /** The last ones that could be read. They remain, so that a failing feature does not vouch for this node. */
  findings: readonly Finding[];
}

export class RunningFeatures implements DrainParticipants {
  readonly #member: Options;
  readonly #starts = new Map<AgentFeature, Promise<Running>>();
  /** In the order of the list of features. */
  #started: readonly Started[] = [];
  /** The token under which each feature last checked for leftovers. */
  readonly #checkedUnder = new Map<AgentFeature, Token | null>();
  readonly #members = new Map<AgentFeature, FeatureMember>();

  constructor(member: Options) {
    this.#member = member;
  }

  get running(): readonly Running[] {
    return this.#started.map(({ running }) => running);
  }

  wakeClients(): void {
    this.#forClients((running) => running.wakeClients?.());
  }

  stateChanged(): void {
    this.wakeClients();
    for (const started of this.#started) this.#work(started, (running) => running.poll?.());
    this.#update();
  }

  beforeGossip(): void {
    this.wakeClients();
    for (const started of this.#started) this.#work(started, (running) => running.beforeGossip?.());
    this.#update();
  }

  async check(isForDoctor: boolean): Promise<void> {
    this.#checkedUnder.clear();
    await Promise.all(this.#started.map((started) => this.#work(started, (running) => running.check?.(isForDoctor))));
  }

  get findings(): Finding[] {
    return this.#started.flatMap((started) => {
      started.findings = this.#partOf(started.feature).attempt(() => started.running.findings?.()) ?? started.findings;
      return started.findings;
    });
  }

  /** See `AgentFeature.protectsData`. */
  get areFactsStale(): boolean {
    const isStarting = (feature: AgentFeature) =>
      this.#starts.has(feature) && !this.#started.some((started) => started.feature === feature);
    return agentFeatures.parts.some(
      (feature) => feature.protectsData && (isStarting(feature) || this.#partOf(feature).isFailing),
    );
  }

  /** A review only adds warnings, so one that fails does not prevent the change. */
  get ruleReviews(): RuleReview[] {
    return this.#started.flatMap(({ feature, running: { reviewRules } }): RuleReview[] => {
      if (reviewRules === undefined) return [];
      const notReviewed = `the change was not checked for its effect on ${feature.name}. Run "pg_replica doctor".`;
      return [async (...rules) => (await this.#partOf(feature).attempt(() => reviewRules(...rules))) ?? [notReviewed]];
    });
  }

  /** Peers would reject all of this node's gossip for one invalid field, so the fields are checked here. */
  gossip(): Partial<Gossip> {
    const fieldsOf = (running: Running) => running.gossip && checkFeatureGossip(running.gossip());
    return Object.assign(
      {},
      ...this.#started.map(({ feature, running }) => this.#partOf(feature).run(() => fieldsOf(running))),
    );
  }

  view(state: ControlState, gossip: HeardGossip, wallMs: number): Partial<NodeView> {
    const status = this.#member.part("the status of the features");
    return Object.assign(
      {},
      ...this.#started.map(({ feature, running }) => this.#partOf(feature).attempt(() => running.view?.())),
      ...stateFeatures.parts.map((feature) => status.attempt(() => feature.view?.(state, gossip, wallMs))),
    );
  }

  // A drain that cannot ask the poolers goes ahead without them. The server still waits for their open transactions.

  get areKnown(): boolean {
    const areKnown = this.#forClients(({ drain }) => drain?.areKnown ?? true);
    return this.#started.length === this.#starts.size && !areKnown.includes(false);
  }

  connected(): string[] {
    return this.#forClients(({ drain }) => drain?.connected() ?? []).flat();
  }

  undrained(): string[] {
    return this.#forClients(({ drain }) => drain?.undrained() ?? []).flat();
  }

  keepsCredentials(): boolean {
    const { access } = this.#member;
    return agentFeatures.parts.some((feature) =>
      this.#partOf(feature).attempt(() => feature.keepsCredentials?.(access)),
    );
  }

  /**
   * Keeps an entry out of the log if the leader cannot apply it, because that would suspend the feature on every node. The
   * leader also cannot judge a claim of a join token while it may have missed the token's revocation.
   */
  refusalOf(command: Command): Refusal | null {
    const state = this.#member.state();
    const owner =
      command.type === "claimJoinToken"
        ? stateFeatures.parts.find((one) => one.field?.alsoChanges?.includes("joinTokens") && isUnapplied(state, one))
        : featureWithEntry(command.type);
    if (owner?.field === undefined) return null;
    const { name } = owner.field;
    const place = { term: 0, index: this.#member.driver.status().applied + 1 };
    const unapplied = applyCommand(state, command, place).state.unapplied?.[name];
    if (unapplied === undefined) return null;
    const error = entryError(unapplied);
    for (const feature of agentFeatures.parts) if (feature.field === name) this.#member.part(feature.name).fail(error);
    return refusal("feature-failed", `node "${this.#member.selfName}" has an internal error: ${error.message}`);
  }

  /**
   * Runs a feature's command for a caller that has been authorized. A suspension does not prevent that: the command may be the
   * way out, and its caller gets any error. @throws CommandError
   */
  async execute(name: string, input: Args, context: CommandContext): Promise<unknown> {
    const feature = featureWithCommand(name);
    const entry = (await feature?.load())?.commands[name];
    if (feature === undefined || entry === undefined) throw new Error(`no feature has the command "${name}"`);
    // Applications depend on the poolers' route, which needs only the core's state.
    if (hasUnapplied(feature, this.#member) && entry.permission !== "poolerKey") {
      const message = `node "${this.#member.selfName}" could not apply a log entry of ${feature.name}`;
      throw new CommandError("feature-failed", message, 'Run "pg_replica doctor".');
    }
    try {
      const { node } = await this.#start(feature);
      return await this.#partOf(feature).enter(() =>
        execute(name, entry, input, commandContextFor(feature, context), node),
      );
    } finally {
      const started = this.#started.find((one) => one.feature === feature);
      if (started && this.#partOf(feature).attempt(() => started.running.hasWork?.())) this.#member.periodic.wake();
    }
  }

  /** A feature whose entry could not be applied stays suspended, because it would act on an old state. */
  #partOf(feature: AgentFeature): OptionalPart {
    const part = this.#member.part(feature.name);
    const unapplied = feature.field && this.#member.state().unapplied?.[feature.field];
    if (unapplied && !part.isSuspended) part.fail(entryError(unapplied));
    return part;
  }

  /** Runs a feature's periodic work, or tells the feature that it is suspended. */
  #work<T>({ feature, running }: Started, work: (running: Running) => T): T | undefined {
    const part = this.#partOf(feature);
    const result = part.run(() => work(running));
    if (part.isSuspended) part.attempt(() => running.suspend?.());
    return result;
  }

  /** Runs the callbacks that applications depend on. They are a part of their own, and are never skipped. */
  #forClients<T>(work: (running: Running) => T): T[] {
    return this.#started.flatMap(({ feature, running }) => {
      const result = this.#member.part(`the service to the clients of ${feature.name}`).attempt(() => work(running));
      return result === undefined ? [] : [result];
    });
  }

  #update(): void {
    for (const feature of agentFeatures.parts) {
      const part = this.#partOf(feature);
      if (!this.#starts.has(feature)) part.run(() => this.#startIfNeeded(feature));
    }
  }

  #startIfNeeded(feature: AgentFeature): void {
    const state = this.#member.state();
    if (feature.isInUse?.(state)) {
      void this.#start(feature);
      return;
    }
    if (feature.hasLeftovers === undefined || this.#checkedUnder.get(feature) === state.current) return;
    const probe = feature.hasLeftovers(this.#memberFor(feature));
    if (probe === null) return;
    this.#checkedUnder.set(feature, state.current);
    // In doubt, the feature itself retries and reports the error.
    void probe
      .catch(() => true)
      .then((isNeeded) => {
        if (isNeeded) void this.#start(feature);
      });
  }

  #memberFor(feature: AgentFeature): FeatureMember {
    return this.#members.getOrInsertComputed(feature, () =>
      memberFor(feature, this.#member, this.#partOf(feature).clock),
    );
  }

  #start(feature: AgentFeature): Promise<Running> {
    let start = this.#starts.get(feature);
    if (start === undefined) {
      const part = this.#partOf(feature);
      start = part.enter(() => this.#load(feature));
      start.catch((error: unknown) => {
        part.fail(error);
        this.#starts.delete(feature);
        this.#checkedUnder.delete(feature);
      });
      this.#starts.set(feature, start);
    }
    return start;
  }

  async #load(feature: AgentFeature): Promise<Running> {
    const running = await (await feature.load()).start(this.#memberFor(feature));
    const started: Started = { feature, running, findings: [] };
    const all = [...this.#started, started];
    this.#started = agentFeatures.parts.flatMap((listed) => all.filter((one) => one.feature === listed));
    const poll = () => this.#work(started, () => running.poll?.());
    poll();
    const part = this.#partOf(feature);
    if (running.pollEveryMs !== undefined) {
      this.#member.periodic.every(running.pollEveryMs, poll, {
        get hasWork() {
          return part.isFailing || (part.attempt(() => running.hasWork?.()) ?? true);
        },
      });
    }
    return running;
  }
}

function entryError({ index, type, cause }: Unapplied): Error {
  return new Error(`could not apply log entry ${index} (${type}): ${describeError(cause)}`, { cause });
}
