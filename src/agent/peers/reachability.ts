/**
 * Watches the paths from this node to the other members' agents and servers. A failover uses paths that are idle in
 * normal operation, such as those between standbys. A primary also finds out here that nobody can connect to it.
 */

import { describeError } from "../../control/errors.js";
import { feedsNoStandby, isUnreachable } from "../../control/failover/unreachable.js";
import type { Gossip, ServerState } from "../../control/peers/gossip.js";
import type { Member } from "../../control/state/member.js";
import { currentHolder, memberById } from "../../control/state/queries.js";
import { type Finding, findingOf, warning } from "../../control/values/findings.js";
import { formatToken } from "../../control/values/token.js";
import type { Millis, NodeId } from "../../raft/types.js";
import type { Transport } from "../../transport/types.js";
import type { NodeContext } from "../context.js";
import type { Network } from "../environment.js";
import { modeOf } from "../runtime/mode.js";
import type { GossipTable } from "./gossip.js";

export interface ReachabilityOptions extends Pick<NodeContext, "clock" | "state" | "selfId" | "config" | "gossip"> {
  readonly network: Pick<Network, "whyNoConnection">;
  readonly transport: Pick<Transport, "failure">;
  readonly gossipTable: Pick<GossipTable, "isAlive" | "mayLive">;
  readonly latency: { readonly longestMs: Millis };
}

/** The last test of one server's port. */
interface Port {
  readonly dsn: string;
  dueMs: Millis;
  running: Promise<void> | null;
  /** When the last finished test began. */
  testedAtMs: Millis;
  cause: string | null;
  hasAnswered: boolean;
}

/** Each test costs the server a process, and a line if it logs connections. */
const testEveryMs = 30_000;
const retryMs = 5000;
/** TCP repeats a lost SYN after 1 s and 3 s. */
const connectTimeoutMs = 3500;
/** A restart of an agent breaks its links for a shorter time. */
const linkTimeoutMs = 5000;

/** Allows for the last port tests and their gossip. */
const verdictMarginMs = 4 * retryMs;

const acceptsLogins: ReadonlySet<ServerState | undefined> = new Set([
  "running",
  "streaming",
  "catching up",
  "in recovery",
]);

export class Reachability {
  readonly #options: ReachabilityOptions;
  #ports = new Map<NodeId, Port>();
  /** Since when each member's agent has been running but could not be dialed. */
  #undialed = new Map<NodeId, Millis>();
  /** Identifies the primary and the position at which this standby stopped receiving. */
  #stall: { readonly key: string; readonly sinceMs: Millis } | null = null;
  /** This server's advertised port. Behind NAT it may never answer from here, and then proves nothing. */
  #ownPort: Port | null = null;
  /** Since when this primary has fed no standby. */
  #isolatedSinceMs: Millis | null = null;
  /** Since when nobody has been able to connect to this primary. */
  #unreachableSinceMs: Millis | null = null;

  constructor(options: ReachabilityOptions) {
    this.#options = options;
  }

  /** The other data nodes whose servers are running. Empty on a witness, which connects to no server. */
  get servers(): readonly Member[] {
    const { state, selfId, gossip, gossipTable, config } = this.#options;
    const isUp = ({ id, kind }: Member) =>
      kind === "data" && id !== selfId && gossipTable.isAlive(id) && acceptsLogins.has(gossip.get(id)?.gossip.state);
    return modeOf(config()).hasData ? state().members.filter(isUp) : [];
  }

  isClosed(id: NodeId): boolean {
    return (this.#ports.get(id)?.cause ?? null) !== null;
  }

  /** Call about once a second. */
  tick(): void {
    const nowMs = this.#options.clock.now();
    this.#trackServers();
    this.#trackAgents(nowMs);
    this.#trackStall(nowMs);
    this.#trackOwnAddress(nowMs);
    const isUrgent = this.#stalledAtMs() !== null || this.#unreachableSinceMs !== null;
    for (const port of this.#ports.values()) {
      const isDue = nowMs >= port.dueMs || (isUrgent && nowMs - port.testedAtMs >= retryMs);
      if (isDue) void this.#test(port);
    }
  }

  /** Tests the ports now: those of `only`, or all. */
  async check(only?: readonly NodeId[]): Promise<void> {
    this.#trackServers();
    const ports = [...this.#ports].filter(([id]) => only === undefined || only.includes(id));
    await Promise.all(ports.map(([, port]) => this.#test(port)));
  }

  gossip(): Pick<Gossip, "unheard" | "stalled" | "doubtsAddress" | "unreachable"> {
    const { state, gossipTable, clock } = this.#options;
    const unheard = state().members.flatMap(({ id }) => (gossipTable.mayLive(id) ? [] : id));
    const sinceMs = this.#unreachableSinceMs;
    const stalled = this.#reachedAt(this.#stalledAtMs());
    const unreachable = this.#reachedAt(sinceMs !== null && clock.now() - sinceMs >= this.#patienceMs ? sinceMs : null);
    return {
      unheard,
      ...(stalled && { stalled }),
      ...(unreachable && { unreachable }),
      ...(this.#doubtsAddress && { doubtsAddress: true }),
    };
  }

  /** The servers that accept connections, or null until all have been tested around `atMs` or later. */
  #reachedAt(atMs: Millis | null): NonNullable<Gossip["stalled"]> | null {
    const token = this.#options.state().current;
    if (token === null || atMs === null) return null;
    const ports = [...this.#ports];
    if (ports.some(([, { testedAtMs }]) => testedAtMs < atMs - retryMs)) return null;
    return { token, reaches: ports.flatMap(([id, { cause }]) => (cause === null ? id : [])) };
  }

  get findings(): Finding[] {
    const { state, clock, transport } = this.#options;
    const closed = this.servers.flatMap(({ id, name }): Finding[] => {
      if (!this.isClosed(id)) return [];
      const problem = `cannot connect to the server of ${name}: ${this.#ports.get(id)?.cause}`;
      const fix = `Check that pg_replica.advertise_dsn on ${name} has its current address and port, and that its listen_addresses and the firewall admit this node.`;
      const facts = { closedPorts: [id], cannotReplicateFrom: [id] };
      return [findingOf(facts, { check: "login", level: "error", subject: name, problem, fix })];
    });
    const undialed = state().members.flatMap(({ id, name }): Finding[] => {
      if (clock.now() - (this.#undialed.get(id) ?? Number.POSITIVE_INFINITY) < linkTimeoutMs) return [];
      const problem = `cannot connect to the agent of ${name}, which is running: ${transport.failure(id) ?? "no answer"}`;
      const fix = `Check that pg_replica.peers on ${name} has its current address and port, and that its pg_replica.listen_addresses and the firewall admit this node to pg_replica.raft_port.`;
      return [findingOf({ undialed: [name] }, warning("link", name, problem, fix))];
    });
    return [...closed, ...undialed];
  }

  /** Forgets the result for a server that has stopped or moved. */
  #trackServers(): void {
    const dueMs = this.#options.clock.now() + retryMs;
    this.#ports = new Map(
      this.servers.map(({ id, dsn }) => {
        const known = this.#ports.get(id);
        return [id, known?.dsn === dsn ? known : untested(dsn, dueMs)];
      }),
    );
  }

  #trackAgents(nowMs: Millis): void {
    const { state, selfId, gossip, gossipTable, transport } = this.#options;
    const others = state().members.flatMap(({ id }) => (id === selfId ? [] : id));
    const hears = (listener: NodeId, id: NodeId) =>
      gossipTable.isAlive(listener) &&
      (listener === id || gossip.get(listener)?.gossip.unheard?.includes(id) === false);
    const undialed = others.filter((id) => transport.failure(id) !== null && others.some((other) => hears(other, id)));
    // A firewall that blocks one port often blocks the other.
    for (const [id, port] of this.#ports) if (undialed.includes(id) !== this.#undialed.has(id)) port.dueMs = 0;
    // The others go on hearing a lost member for a lease.
    const sinceMs = (id: NodeId) => this.#undialed.get(id) ?? nowMs + state().leaseMs;
    this.#undialed = new Map(undialed.map((id) => [id, sinceMs(id)]));
  }

  #trackStall(nowMs: Millis): void {
    const { state, selfId, gossip } = this.#options;
    const own = gossip.get(selfId);
    const follows = own?.gossip.role === "standby" && ![null, selfId].includes(currentHolder(state()));
    const key = this.#stallKey();
    if (!follows || key === null || (own.gossip.state === "streaming" && own.getsNothingSinceMs === undefined))
      this.#stall = null;
    else if (this.#stall?.key !== key) this.#stall = { key, sinceMs: nowMs };
  }

  /** The port is tested until it has answered once, and then only while this primary feeds no standby. */
  #trackOwnAddress(nowMs: Millis): void {
    const { state, selfId, gossip } = this.#options;
    const own = gossip.get(selfId)?.gossip;
    const dsn = memberById(state(), selfId)?.dsn;
    const input = { state: state(), gossip, now: nowMs };
    const isPrimary =
      own?.state === "running" && input.state.phase.kind === "steady" && currentHolder(state()) === selfId;
    this.#isolatedSinceMs = isPrimary && feedsNoStandby(input) ? (this.#isolatedSinceMs ?? nowMs) : null;
    const isolatedSinceMs = this.#isolatedSinceMs;
    if (dsn !== undefined && acceptsLogins.has(own?.state)) {
      const port = this.#ownPort?.dsn === dsn ? this.#ownPort : untested(dsn, nowMs);
      this.#ownPort = port;
      const isDue = port.hasAnswered
        ? isolatedSinceMs !== null && (port.testedAtMs < isolatedSinceMs || nowMs - port.testedAtMs >= retryMs)
        : nowMs - port.testedAtMs >= testEveryMs;
      if (isDue) void this.#test(port);
    }
    const hasLostOwnPort = this.#ownPort?.hasAnswered === true && this.#ownPort.cause !== null;
    const isLost = isolatedSinceMs !== null && isUnreachable(input, hasLostOwnPort);
    this.#unreachableSinceMs = isLost ? (this.#unreachableSinceMs ?? nowMs) : null;
  }

  /** True until the own port has answered, or the verdict has had its time. */
  get #doubtsAddress(): boolean {
    const port = this.#ownPort;
    const sinceMs = this.#isolatedSinceMs;
    if (sinceMs === null || port?.hasAnswered !== true) return false;
    if (this.#options.clock.now() - sinceMs > this.#timeoutMs + this.#patienceMs + verdictMarginMs) return false;
    return port.testedAtMs < sinceMs || port.cause !== null;
  }

  /**
   * How long the evidence must last, once the standbys' timeout has passed. Every port is tested again meanwhile, and a
   * lost address never causes a failover sooner than a lost machine would.
   */
  get #patienceMs(): Millis {
    const { state, config } = this.#options;
    return Math.max(retryMs, state().leaseMs + config().failoverDelayMs - this.#timeoutMs);
  }

  get #timeoutMs(): Millis {
    return this.#options.config().unresponsiveTimeoutMs;
  }

  #stallKey(): string | null {
    const { state, selfId, gossip } = this.#options;
    const { phase, current } = state();
    if (phase.kind !== "steady" || current === null) return null;
    return `${formatToken(current)} ${gossip.get(selfId)?.gossip.receiveLsn}`;
  }

  /** When this standby had been without WAL for the timeout, or null if it has not. */
  #stalledAtMs(): Millis | null {
    const { clock } = this.#options;
    if (this.#stall === null || this.#stall.key !== this.#stallKey()) return null;
    const atMs = this.#stall.sinceMs + this.#timeoutMs;
    return clock.now() >= atMs ? atMs : null;
  }

  #test(port: Port): Promise<void> {
    const { clock, network, latency } = this.#options;
    const startedAtMs = clock.now();
    port.running ??= network
      .whyNoConnection(port.dsn, Math.max(connectTimeoutMs, 4 * latency.longestMs))
      .catch(describeError)
      .then((cause) => {
        const dueMs = clock.now() + (cause === null ? testEveryMs : retryMs);
        Object.assign(port, { cause, dueMs, testedAtMs: startedAtMs, running: null });
        port.hasAnswered ||= cause === null;
      });
    return port.running;
  }
}

function untested(dsn: string, dueMs: Millis): Port {
  return { dsn, dueMs, running: null, testedAtMs: Number.NEGATIVE_INFINITY, cause: null, hasAnswered: false };
}
