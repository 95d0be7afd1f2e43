/** Runs the real agent in a simulated process, and connects it to its peers, its hooks and the operator. */
import { Agent } from "../../../src/agent/agent.js";
import type { Args } from "../../../src/agent/commands/context.js";
import type { AgentHandle, Environment, HookCall, Network } from "../../../src/agent/environment.js";
import { AgentError, CommandError } from "../../../src/agent/errors.js";
import { noServer } from "../../../src/agent/process/no-server.js";
import { sleep, withTimeout } from "../../../src/agent/runtime/clock.js";
import { emptyControlState } from "../../../src/control/consensus/state.js";
import type { AgentConfig, CommandBody, ControlState, Member, PromotionWait } from "../../../src/control/types.js";
import { formatToken } from "../../../src/control/values/token.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { spokenProtocol } from "../../../src/transport/handshake.js";
import type { GuestResponse, Transport, TransportEvents } from "../../../src/transport/types.js";
import { addCommand, drawWrongSettings } from "../../faults/cluster/joins.js";
import { stopRolledBack } from "../../faults/raft/rollback.js";
import { system } from "../conditions/initial-state.js";
import { modelConfiguration } from "../environment/configuration.js";
import { modelServer } from "../environment/local-server.js";
import { modelPostmaster, modelStore, modelSupervisor } from "../environment/machine.js";
import { crash } from "../machines/lifecycle.js";
import { hostOf } from "./host.js";
import { Process } from "./process.js";

/** A real agent keeps running this long after it decides to exit. */
const exitDelayMs = 20;

/** The view of a lost node on which force-quorum was also run. The simulated cluster must win against it. */
const competingCluster = { clusterId: "a", ...system, members: [{}], self: { writable: true } };

function timedOut(): never {
  throw new Error("timed out");
}

export class AgentProcess extends Process {
  readonly id = this.machine.id;
  readonly #votesOnly = this.host.phase === "preparing";
  readonly #claims = this.host.primaryStart.isClaiming;
  readonly #processes = this.host.cluster.processes;
  readonly #wrongSettings = drawWrongSettings(this.host);
  readonly agent = new Agent(this.#config(), (agent) => this.#environment(agent));
  /** Null until the transport is listening. */
  events: TransportEvents | null = null;
  promotionWait: (PromotionWait & { readonly sinceMs: number }) | null = null;
  readonly #signaled = new Set<string>();
  lastAction = "none";
  #approved = "";
  #lastError = "";

  get state(): ControlState {
    return this.agent.components?.state() ?? emptyControlState();
  }

  get isLeaseLive(): boolean {
    return this.agent.components?.lease.live ?? false;
  }

  async start(): Promise<void> {
    const { world, machine, host, agent } = this;
    if (this.#wrongSettings === null) {
      const note = agent.hasServer ? host.rejoinNote : null;
      if (this.#claims) host.primaryStart.beforeClaim();
      await agent.start();
      if (this.#claims) await host.primaryStart.claim(agent);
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

  /** Delivers what the supervisor or `prepare` would tell this process about the server. */
  relayServerEvents(): void {
    const { host, agent } = this;
    if (!agent.hasServer) {
      if (this.#votesOnly && host.phase !== "preparing") this.#once("prepared", () => agent.terminate());
    } else if (!this.hasPostmaster) {
      const { backendsGone } = host;
      this.#once("postmaster exit", () => {
        agent.supervisorGone();
        agent.postmasterGone();
      });
      if (backendsGone !== null) this.#once("backends exit", () => agent.backendsEnded(backendsGone));
    } else if (host.phase === "stopping") this.#once("shutdown", () => agent.serverStopping());
  }

  #once(name: string, run: () => void): void {
    if (!this.#signaled.has(name)) this.later(0.1, name, run);
    this.#signaled.add(name);
  }

  /** Adds the member before its machine exists, because a simulated machine is identified by its Raft ID. */
  reserveId(member: Omit<Member, "id">): void {
    this.propose({ type: "addMember", ...system, member });
  }

  propose(command: CommandBody): void {
    this.later(0, command.type, () => void this.agent.components?.submit(command));
  }

  command(name: string, args: Args): void {
    this.later(0, `${name} ${JSON.stringify(args)}`, () =>
      this.agent.command(name, args).catch((error: unknown) => error instanceof CommandError || this.world.fail(error)),
    );
  }

  reload(settings: Partial<AgentConfig>): void {
    this.host.config = { ...this.host.config, ...settings };
    this.later(0, "reload", () => this.agent.configChanged(this.#config()));
  }

  #config(): AgentConfig {
    return this.#votesOnly
      ? { ...this.host.config, standsInFor: this.#claims ? "start" : "rejoin", onRoleChange: "", prePromote: "" }
      : { ...this.host.config, ...this.#wrongSettings };
  }

  #environment(agent: AgentHandle): Environment {
    const { world, machine } = this;
    const link = modelSupervisor(this, (level, message) => {
      if (level === "error") this.#lastError = message;
      world.note(`node ${this.id} ${level}: ${message}`);
    });
    return {
      clock: this.clock,
      random: () => machine.random.uniform(),
      // The ID of a new member was reserved for this incarnation.
      randomUuid: () => this.host.incarnation,
      hostCommands: new Map([["add", (context, args) => addCommand(this, context, args)]]),
      network: this.#network(),
      store: modelStore(this),
      server: agent.hasServer ? this.#checked(modelServer(this, (line) => agent.lineDisabled(line))) : noServer,
      postmaster: modelPostmaster(this, link),
      link,
      runHook: (call) => this.#runHook(call),
      probes: null,
      configuration: agent.hasServer ? modelConfiguration(this) : undefined,
      exit: (code) => {
        const isRolledBack = code === 1 && machine.rolledBack !== null;
        this.require(code === 0 || isRolledBack, "agent-failed", `exits: ${this.#lastError}`);
        if (isRolledBack) this.later(0, "exit", () => stopRolledBack(world, machine));
        else this.later(exitDelayMs, "exit", () => crash(world, machine, "agent"));
      },
    };
  }

  /** Checks what must have happened before the agent promotes or repoints its server. */
  #checked(server: LocalServer): LocalServer {
    const { host } = this;
    return {
      ...host.cluster.switchoverWaits.wrap(this, server),
      promote: (...args) => {
        const { current } = this.state;
        if (host.phase === "recovery" && this.hasPostmaster && current !== null) {
          const token = formatToken(current);
          this.require(
            host.nodeState.promotedUnder === token,
            "not-durable",
            "starts a promotion that it has not recorded",
          );
          this.require(
            host.config.prePromote === "" || this.#approved === token,
            "not-approved",
            "is promoted without pre_promote",
          );
        }
        return server.promote(...args);
      },
      follow: (target) => {
        this.require(
          host.nodeState.pointedAt === formatToken(target.token),
          "not-durable",
          "follows a primary that it has not recorded",
        );
        return server.follow(target);
      },
    };
  }

  async #runHook({ role, token, signal }: HookCall): Promise<string | null> {
    const { cluster } = this.host;
    if (role !== "promoting") {
      return this.call(1, `on_role_change ${role}`, () => {
        this.host.announcedRole = role;
        return null;
      });
    }
    await sleep(this.clock, 1 + cluster.promotionWaits.drawHookMs(), signal);
    if (signal?.aborted) return "was canceled";
    if (cluster.chance(cluster.knobs.vetoChance)) {
      cluster.marks.promotionRefusedByHook++;
      return cluster.random.pick(["exited with 1", "timed out", "could not be run"]);
    }
    this.#approved = formatToken(token);
    return null;
  }

  #network(): Network {
    const { world, host, id } = this;
    const oneWayMs = 1 + this.knobs.roundTripMs / 2;
    const whyNoPrimary = (dsn: string) =>
      this.call(2 * oneWayMs, "ask the primary", () => {
        const other = host.cluster.servers[hostOf(dsn)];
        return other?.phase === "primary" && host.reaches(other) ? null : "no primary answers";
      });
    return {
      hostname: () => `n${id}`,
      createTransport: ({ events }) => this.#transport(events),
      request: async (address, request, timeoutMs) => {
        const peer = this.#processes[hostOf(address)];
        // A cluster that has shrunk to one member would rightly yield to the competing one.
        const isCompetitor = !world.nodes[hostOf(address)] && this.state.members.length > 1;
        if (request.kind === "command" && request.command === "view" && isCompetitor) {
          return this.call(2 * oneWayMs, "competing cluster", () => ({ ok: true, result: competingCluster }));
        }
        const events = peer?.events;
        if (!events || !this.isAlive || !world.linked(id, peer.id)) throw new Error("connection refused");
        if (!world.firewall.admits("raft", id, peer.id)) await sleep(this.clock, timeoutMs).then(timedOut);
        const answer = new Promise<GuestResponse>((resolve) =>
          peer.later(oneWayMs, request.kind, async () => {
            const response = await events.onGuest(request, { name: "guest", address, certifies: () => true });
            if (peer.isAlive && world.linked(peer.id, id)) this.later(oneWayMs, "response", () => resolve(response));
          }),
        );
        return (await withTimeout(this.clock, timeoutMs, answer)) ?? timedOut();
      },
      addressesOf: async () => [],
      whyNoConnection: (dsn, timeoutMs) => {
        const other = host.cluster.servers[hostOf(dsn)];
        if (other === undefined || !host.reaches(other)) return this.call(timeoutMs, "connect", () => "no answer");
        return this.call(2 * oneWayMs, "connect", () => (other.alive ? null : "connection refused"));
      },
      whyNoPrimary,
      whyNotCopyable: whyNoPrimary,
      isAuthenticated: () => true,
      certificateEndMs: () => null,
    };
  }

  #transport(events: TransportEvents): Transport {
    const { world, id } = this;
    let peers: number[] = [];
    return {
      start: async () => {
        this.events = events;
        for (const peer of this.#processes)
          if (peer !== this) peer?.later(1, "connect", () => peer.events?.onConnect?.(id));
      },
      setPeers(list) {
        peers = list.map((peer) => peer.id);
      },
      sendRaft: (message) => {
        try {
          if (this.isAlive) world.sendRaft(message, this.machine);
        } catch (error) {
          world.fail(error);
        }
      },
      sendApp: (to, message) => {
        if (!this.isAlive) return;
        world.send(id, to, message);
        if (message.kind === "propose") this.host.cluster.proposed(this.machine);
      },
      connected: () => peers.filter((peer) => this.#processes[peer]?.events && world.linked(id, peer)),
      failure: (peer) => (world.firewall.admits("raft", id, peer) ? null : "no answer"),
      roundTripMs: () => this.knobs.roundTripMs,
      spoken: () => new Map(peers.map((peer) => [peer, spokenProtocol.newest])),
      credentialsChanged: () => undefined,
      stop: async () => undefined,
    };
  }
}
