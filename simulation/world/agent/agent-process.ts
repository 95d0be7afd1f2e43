/** Runs the real agent in a simulated process, and lets the operator act on it. */

import "./features.js";
import { Agent } from "../../../src/agent/agent.js";
import type { AgentHandle, Environment } from "../../../src/agent/environment.js";
import { AgentError, CommandError } from "../../../src/agent/errors.js";
import type { Args } from "../../../src/agent/requests/context.js";
import { withoutServer } from "../../../src/agent/runtime/mode.js";
import type { AgentConfig } from "../../../src/control/config/agent-config.js";
import type { PromotionWait } from "../../../src/control/peers/gossip.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import { emptyControlState } from "../../../src/control/state/control-state.js";
import type { CommandBody } from "../../../src/control/state/entries.js";
import type { Member } from "../../../src/control/state/member.js";
import type { Question, Verdict } from "../../../src/lifecycle/verdict.js";
import type { TransportEvents } from "../../../src/transport/types.js";
import { system } from "../conditions/initial-state.js";
import { crash, halt } from "../machines/lifecycle.js";
import { toLsn } from "../postgres/wal.js";
import type { AgentHost } from "./host.js";
import { Process } from "./process.js";

interface Launch {
  /** Settings with which the agent must refuse to join, or null if it has the right ones. */
  readonly wrongSettings: Partial<AgentConfig> | null;
  environment(process: AgentProcess, agent: AgentHandle): Environment;
}

export class AgentProcess extends Process {
  readonly id = this.machine.id;
  #question = this.host.question;
  /** False once a later server or `prepare` has asked for the state directory. */
  #mayBeOffered = true;
  hasExited = false;
  readonly #wrongSettings: Launch["wrongSettings"];
  readonly agent: Agent;
  /** Null until the transport is listening. */
  events: TransportEvents | null = null;
  promotionWait: (PromotionWait & { readonly sinceMs: number }) | null = null;
  readonly #signaled = new Set<string>();
  lastAction = "none";
  /** The token for which `pre_promote` last succeeded. */
  approved = "";

  constructor(host: AgentHost, { wrongSettings, environment }: Launch) {
    super(host.cluster.world, host.machine, host, host.cluster.knobs);
    this.#wrongSettings = wrongSettings;
    if (this.#question !== null) this.engagedIn = host.life;
    if (host.alive) host.readServerFacts();
    this.agent = new Agent(this.#config(), (agent) => environment(this, agent));
  }

  get isBlocked(): boolean {
    return this.#question?.duty === "hold";
  }

  /** True while `prepare` waits for this process's verdict. */
  get isAsked(): boolean {
    return this.#question !== null && this.#question.duty !== "rejoin" && this.#question === this.host.question;
  }

  /** A process that is killed returns nothing. */
  get verdict(): Verdict | null {
    return this.hasExited ? this.agent.verdict : null;
  }

  /** Reads the question again, because a disk that is rolled back has another shutdown checkpoint. */
  async #answer(): Promise<void> {
    const [question, { shutdownAt }] = [this.#question, this.host];
    if (question === null || !this.isAsked) return;
    const asked = "shutdownLsn" in question ? { ...question, shutdownLsn: toLsn(shutdownAt ?? 0) } : question;
    await this.agent.answer(asked, () => undefined);
  }

  get state(): ControlState {
    return this.agent.components?.state() ?? emptyControlState();
  }

  get isLeaseLive(): boolean {
    return this.agent.components?.lease.live ?? false;
  }

  async start(): Promise<void> {
    const { world, machine, host, agent } = this;
    if (this.#wrongSettings === null) {
      const note = agent.hasServer ? (host.lifecycle.outcome ?? null) : null;
      if (this.isAsked) host.primaryStart.beforeClaim(true);
      try {
        await agent.start();
      } catch (error) {
        const isRefused = error instanceof AgentError && error.code === "wrong-system";
        if (!isRefused || !this.#missedUpgradeWhileJoining) throw error;
        return this.#joinAgain();
      }
      await this.#answer();
      const isIntact = note !== null && note.ending !== "complete" && note.unfinished === null;
      return this.require(
        !isIntact || host.nodeState.rejoin !== note.token,
        "position-withheld",
        "counts as rejoining with intact data",
      );
    }
    this.later(world.knobs.leaseMs / 2, "correct the settings", () => {
      this.require(host.meta === null, "wrong-member", "joins the cluster with another database");
      crash(world, machine, "agent");
    });
    await agent.start().catch((error: unknown) => error instanceof AgentError || world.fail(error));
  }

  get #missedUpgradeWhileJoining(): boolean {
    const { meta, branch, cluster } = this.host;
    return !meta?.raftId && branch.database.major < cluster.truth.serverMajor;
  }

  /** If the upgrade ends after the agent's own check, the leader refuses the node, and the agent only logs the hint. */
  logged(message: string): void {
    if (this.#missedUpgradeWhileJoining && message.includes('clone it with "pg_replica join"'))
      this.later(0, "join again", () => this.#joinAgain());
  }

  /** The operator follows the hint, and joins again with an empty data directory. */
  #joinAgain(): void {
    const { world, machine } = this;
    machine.die();
    world.layer.runner?.nodeCrashed(machine, "agent");
    halt(world, machine, "outdated", "it was copied before a major upgrade");
  }

  /** Delivers what the supervisor or `prepare` would tell this process about the server. */
  relayServerEvents(): void {
    const { host, agent } = this;
    if (!agent.hasServer) {
      const isPrepared = host.phase !== "preparing" || host.life !== this.engagedIn || host.awaitsRejoinAgent;
      if (this.#question !== null && isPrepared) this.#once("prepared", () => agent.terminate());
    } else if (!this.hasPostmaster) {
      const { backendsGone } = host;
      this.#once("postmaster exit", () => {
        agent.supervisorGone();
        agent.postmasterGone();
      });
      if (backendsGone !== null) this.#once("backends exit", () => agent.backendsEnded(backendsGone));
      if (this.#mayBeOffered && host.phase !== "down") this.#offer(host.question);
    } else if (host.phase === "stopping") this.#once("shutdown", () => agent.serverStopping());
  }

  #offer(question: Question | null): void {
    const { host, agent, world } = this;
    this.#mayBeOffered = false;
    // An agent of another release declines.
    if (question === null || (!world.isScripted && host.cluster.chance(0.2))) return;
    const purpose = question.duty;
    this.engagedIn = host.life;
    this.later(0.2, `offer of a ${purpose}`, async () => {
      if (!(await agent.offer(purpose))) {
        this.engagedIn = -1;
        return;
      }
      this.#question = question;
      world.marks.count(`survivor:${purpose}`);
      if (this.isAsked) host.primaryStart.beforeClaim(false);
      await this.#answer();
    });
  }

  #once(name: string, run: () => void): void {
    if (!this.#signaled.has(name)) this.later(0.1, name, run);
    this.#signaled.add(name);
  }

  /** Adds the member before its machine exists, because a simulated machine is identified by its Raft ID. */
  reserveId(member: Omit<Member, "id">): void {
    const { systemIdentifier, serverMajor } = this.state.generation ? this.state : system;
    this.propose({ type: "addMember", systemIdentifier, serverMajor, member });
  }

  propose(command: CommandBody): void {
    if (command.type === "begin" && command.allowDataLoss) this.host.cluster.consents.add("data loss");
    this.later(0, command.type, () => void this.agent.components?.submit(command));
  }

  command(name: string, args: Args, onRefusal?: (error: CommandError) => void): void {
    if (args.allow_data_loss === true) this.host.cluster.consents.add("data loss");
    this.later(0, `${name} ${JSON.stringify(args)}`, () =>
      this.agent
        .command({ kind: "socket" }, name, args)
        .catch((error: unknown) => (error instanceof CommandError ? onRefusal?.(error) : this.world.fail(error))),
    );
  }

  reload(settings: Partial<AgentConfig>): void {
    this.host.config = { ...this.host.config, ...settings };
    this.later(0, "reload", () => this.agent.configChanged(this.#config()));
  }

  #config(): AgentConfig {
    if (this.host.config.synchronous === "async") this.host.cluster.consents.add("asynchronous mode");
    return this.#question !== null
      ? { ...withoutServer(this.host.config), standsInFor: this.#question.duty }
      : { ...this.host.config, ...this.#wrongSettings };
  }
}
