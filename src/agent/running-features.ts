/** Starts each optional feature when it is first needed, and passes the agent's events to those that have started. */

import { describeError } from "../control/errors.js";
import type { Gossip } from "../control/peers/gossip.js";
import type { CommandBody } from "../control/state/entries.js";
import type { Member } from "../control/state/member.js";
import type { Finding } from "../control/values/findings.js";
import type { Token } from "../control/values/token.js";
import type { NodeView } from "../control/view/node-view.js";
import type { DrainParticipants } from "./failover/switchover.js";
import { type AgentFeature, agentFeatures, type FeatureMember, featureWithCommand, type Running } from "./features.js";
import { execute } from "./requests/command.js";
import type { Args, CommandContext } from "./requests/context.js";
import type { Scheduler } from "./runtime/scheduler.js";

type Options = FeatureMember & { readonly periodic: Pick<Scheduler, "every"> };

export class RunningFeatures implements DrainParticipants {
  /** In the order of the list of features. */
  running: readonly Running[] = [];
  readonly #member: Options;
  readonly #fail: (problem: string) => void;
  readonly #starts = new Map<AgentFeature, Promise<Running>>();
  readonly #started = new Map<AgentFeature, Running>();
  /** The token under which each feature last looked for leftovers. */
  readonly #lookedUnder = new Map<AgentFeature, Token | null>();
  readonly #stopJobs = new Map<Running, () => void>();

  constructor(member: Options, fail: (problem: string) => void) {
    this.#member = member;
    this.#fail = fail;
  }

  stateChanged(): void {
    for (const running of this.running) running.poll?.();
    this.#update();
  }

  announced(): void {
    for (const running of this.running) running.announced?.();
    this.#update();
  }

  async check(): Promise<void> {
    this.#lookedUnder.clear();
    await Promise.all(this.running.map((running) => running.check?.()));
  }

  get findings(): Finding[] {
    return this.running.flatMap((running) => running.findings?.() ?? []);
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
    return execute(name, entry, input, context, (await this.#start(feature)).node);
  }

  #update(): void {
    for (const feature of agentFeatures.parts) if (!this.#starts.has(feature)) this.#startIfNeeded(feature);
    for (const running of this.running) {
      const everyMs = running.pollEveryMs?.() ?? null;
      if (everyMs === null) {
        this.#stopJobs.get(running)?.();
        this.#stopJobs.delete(running);
      } else if (!this.#stopJobs.has(running)) {
        this.#stopJobs.set(
          running,
          this.#member.periodic.every(everyMs, () => running.poll?.()),
        );
      }
    }
  }

  #startIfNeeded(feature: AgentFeature): void {
    const state = this.#member.state();
    if (feature.isInUse?.(state)) {
      void this.#start(feature);
      return;
    }
    const look = this.#lookedUnder.get(feature) === state.current ? null : feature.hasLeftovers?.(this.#member);
    if (!look) return;
    this.#lookedUnder.set(feature, state.current);
    // In doubt, the feature itself retries and reports the error.
    void look
      .catch(() => true)
      .then((isNeeded) => {
        if (isNeeded) void this.#start(feature);
      });
  }

  #start(feature: AgentFeature): Promise<Running> {
    let start = this.#starts.get(feature);
    if (start === undefined) {
      start = this.#load(feature);
      start.catch((error: unknown) => this.#fail(`could not start a part of the agent: ${describeError(error)}`));
      this.#starts.set(feature, start);
    }
    return start;
  }

  async #load(feature: AgentFeature): Promise<Running> {
    const running = await (await feature.load()).start(this.#member);
    this.#started.set(feature, running);
    this.running = agentFeatures.parts.flatMap((one) => this.#started.get(one) ?? []);
    running.poll?.();
    this.#update();
    return running;
  }
}
