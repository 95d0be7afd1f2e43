/** Starts each optional feature when it is first needed, and passes the agent's events to those that have started. */

import { describeError } from "../control/errors.js";
import type { Gossip } from "../control/peers/gossip.js";
import type { CommandBody } from "../control/state/entries.js";
import type { Member } from "../control/state/member.js";
import { type Finding, warning } from "../control/values/findings.js";
import type { Token } from "../control/values/token.js";
import type { NodeView } from "../control/view/node-view.js";
import type { RuleReview } from "../postgres/cluster-config/types.js";
import type { DrainParticipants } from "./failover/switchover.js";
import { type AgentFeature, agentFeatures, type FeatureMember, featureWithCommand, type Running } from "./features.js";
import { execute } from "./requests/command.js";
import type { Args, CommandContext } from "./requests/context.js";
import type { Scheduler } from "./runtime/scheduler.js";

type Options = FeatureMember & { readonly periodic: Pick<Scheduler, "every" | "wake"> };

const retryAfterMs = 1000;

export class RunningFeatures implements DrainParticipants {
  /** In the order of the list of features. */
  running: readonly Running[] = [];
  readonly #member: Options;
  readonly #starts = new Map<AgentFeature, Promise<Running>>();
  readonly #started = new Map<AgentFeature, Running>();
  /** The token under which each feature last checked for leftovers. */
  readonly #checkedUnder = new Map<AgentFeature, Token | null>();
  /** Why the last start failed. The agent carries on, because its exit could cost the cluster its primary. */
  readonly #failures = new Map<AgentFeature, { readonly problem: string; readonly atMs: number }>();

  constructor(member: Options) {
    this.#member = member;
  }

  stateChanged(): void {
    for (const running of this.running) running.poll?.();
    this.#update();
  }

  beforeGossip(): void {
    for (const running of this.running) running.beforeGossip?.();
    this.#update();
  }

  async check(isForDoctor: boolean): Promise<void> {
    this.#checkedUnder.clear();
    await Promise.all(this.running.map((running) => running.check?.(isForDoctor)));
  }

  get findings(): Finding[] {
    const fix = "The agent keeps trying. If its files are damaged, reinstall pg_replica and restart this node.";
    return [
      ...[...this.#failures].map(([{ name }, { problem }]) => warning("feature", name, problem, fix)),
      ...this.running.flatMap((running) => running.findings?.() ?? []),
    ];
  }

  get ruleReviews(): RuleReview[] {
    return this.running.flatMap(({ reviewRules }) => reviewRules ?? []);
  }

  gossip(): Partial<Gossip> {
    return Object.assign({}, ...this.running.map((running) => running.gossip?.()));
  }

  view(): Partial<NodeView> {
    return Object.assign({}, ...this.running.map((running) => running.view?.()));
  }

  get areKnown(): boolean {
    return this.#started.size === this.#starts.size && this.running.every(({ drain }) => drain?.areKnown ?? true);
  }

  connected(): string[] {
    return this.running.flatMap(({ drain }) => drain?.connected() ?? []);
  }

  undrained(): string[] {
    return this.running.flatMap(({ drain }) => drain?.undrained() ?? []);
  }

  exposureOf(removed: Member): CommandBody | undefined {
    return agentFeatures.parts.flatMap((feature) => feature.exposureOf?.(removed, this.#member.access) ?? [])[0];
  }

  /** Runs a feature's command for a caller that has been authorized. @throws CommandError */
  async execute(name: string, input: Args, context: CommandContext): Promise<unknown> {
    const feature = featureWithCommand(name);
    const entry = (await feature?.load())?.commands[name];
    if (feature === undefined || entry === undefined) throw new Error(`no feature has the command "${name}"`);
    try {
      return await execute(name, entry, input, context, (await this.#start(feature)).node);
    } finally {
      if (this.#started.get(feature)?.hasWork?.()) this.#member.periodic.wake();
    }
  }

  #update(): void {
    for (const feature of agentFeatures.parts) if (!this.#starts.has(feature)) this.#startIfNeeded(feature);
  }

  #startIfNeeded(feature: AgentFeature): void {
    const failure = this.#failures.get(feature);
    if (failure !== undefined) {
      if (this.#member.clock.now() - failure.atMs >= retryAfterMs) void this.#start(feature);
      return;
    }
    const state = this.#member.state();
    if (feature.isInUse?.(state)) {
      void this.#start(feature);
      return;
    }
    const probe = this.#checkedUnder.get(feature) === state.current ? null : feature.hasLeftovers?.(this.#member);
    if (!probe) return;
    this.#checkedUnder.set(feature, state.current);
    // In doubt, the feature itself retries and reports the error.
    void probe
      .catch(() => true)
      .then((isNeeded) => {
        if (isNeeded) void this.#start(feature);
      });
  }

  #start(feature: AgentFeature): Promise<Running> {
    let start = this.#starts.get(feature);
    if (start === undefined) {
      start = this.#load(feature);
      start.catch((error: unknown) => this.#noteFailure(feature, error));
      this.#starts.set(feature, start);
    }
    return start;
  }

  #noteFailure(feature: AgentFeature, error: unknown): void {
    const problem = `the agent could not load its support for ${feature.name}: ${describeError(error)}`;
    if (this.#failures.get(feature)?.problem !== problem) this.#member.log.warning(problem);
    this.#failures.set(feature, { problem, atMs: this.#member.clock.now() });
    this.#starts.delete(feature);
  }

  async #load(feature: AgentFeature): Promise<Running> {
    const running = await (await feature.load()).start(this.#member);
    running.poll?.();
    this.#failures.delete(feature);
    this.#started.set(feature, running);
    this.running = agentFeatures.parts.flatMap((feature) => this.#started.get(feature) ?? []);
    if (running.pollEveryMs !== undefined) {
      this.#member.periodic.every(running.pollEveryMs, () => running.poll?.(), {
        get hasWork() {
          return running.hasWork?.() ?? true;
        },
      });
    }
    return running;
  }
}
