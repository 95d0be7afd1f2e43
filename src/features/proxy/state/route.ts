/**
 * Where poolers send their clients. Every node describes the route as it knows it, and a pooler acts on the best current
 * description. There is no "resume" message that could be lost: a pause ends when the primary is next seen to be writable.
 *
 * A former primary may be fenced, or may have restarted as a standby. So a pause never ends by itself, and the pooler also pauses
 * when nothing has shown for some time that the primary is writable. See outage.ts for how long the clients wait.
 */

import type { HbaRule } from "../../../control/hba/rules.js";
import { compareTokens, type Token, tokensEqual } from "../../../control/values/token.js";
import type { ProxyAddresses } from "../../../control/view/node-view.js";
import type { Millis } from "../../../raft/types.js";
import type { StandbyClients } from "./keeping-up.js";
import { Outage, type Outlook } from "./outage.js";
import type { ClusterTrust } from "./trust.js";

/** Within this time an agent answers a pooler's request, or says that nothing has changed. */
export const routePollMs = 1500;
/** Agents and poolers disregard each other after this much silence. */
export const routeExpiryMs = 3000;
/** The time that a planned pause allows for the start of the servers. */
export const holdLimitMs = 30_000;
/**
 * How long a proxy trusts a primary that was seen to be writable. This outlasts a short outage, but ends before the default
 * pg_replica.lease_wait, after which the server may be fenced.
 */
export const writableForMs = 9000;
/** The shortest pg_replica.lease_wait that outlasts `writableForMs`, with a second for the proxy to pause. */
export const neededLeaseWaitMs = writableForMs + 1000;
/**
 * How long the read address waits for a primary that was seen to be writable. By then the server is fenced, whereas a session that
 * began during the lapse would end with an error.
 */
export const readHoldMs = neededLeaseWaitMs + 3000;

export interface ServerAddress {
  readonly name: string;
  readonly host: string;
  readonly port: number;
}

export interface Login {
  readonly database: string;
  readonly user: string;
}

export interface Route {
  /** Changes whenever another field does. */
  readonly revision: string;
  readonly token: Token;
  readonly applied: number;
  /** True if the holder of `token` itself sent this. */
  readonly fromHolder: boolean;
  /** `drain`: the primary waits for the pooler to pause. `hold`: no primary accepts new transactions. */
  readonly status: "open" | "drain" | "hold";
  /** Set during a planned pause. Clients get no error for this long, even while no node answers. */
  readonly holdMs?: Millis | undefined;
  /** Set while quorum mode is in force. Only a controller of 0.9.0 reads it. */
  readonly isQuorum?: boolean | undefined;
  /** Set once no member runs 0.10.0, whose library does not guard pooled sessions. */
  readonly isUpgraded?: boolean | undefined;
  /** Absent in 0.9.0. */
  readonly outlook?: Outlook | undefined;
  readonly primary: ServerAddress | null;
  /** The base URLs of the members' HTTP endpoints. */
  readonly agents: readonly string[];
  /** Absent if the members do not use TLS. */
  readonly trust?: ClusterTrust | undefined;
  /** Set while the primary waits for this pooler's `CheckAnswer`. */
  readonly check?: CheckRequest | undefined;
  /** Why the cluster accepts no writes, according to this node's diagnosis. Only a command gets this. */
  readonly whyNoWrites?: string | undefined;
  /** All data nodes. */
  readonly servers: readonly ServerAddress[];
  /** The node that sent this. Absent for a witness. */
  readonly node?: RouteNode | undefined;
}

/** See `resolveRules`. */
export interface RouteRule extends HbaRule {
  /** As in pg_hba.conf, for messages. */
  readonly written?: { readonly address: string; readonly text: string };
  /** The addresses that a rule for a domain does not match. */
  readonly except?: readonly string[];
}

/** What a node needs to know to predict which clients a proxy refuses. */
export interface ProxyAccess {
  /** The proxy's address as each node sees it, by the node's name. */
  readonly sources: Readonly<Record<string, string>>;
  /** The networks that the operator admits in any case. */
  readonly admit: readonly string[];
  /** True if it listens on loopback only. */
  readonly isLocal: boolean;
  readonly hasHaproxy: boolean;
  /** True if PgBouncer applies the rules to its clients' addresses. */
  readonly filtersPool: boolean;
}

export interface RouteNode {
  readonly name: string;
  /** True for a standby that keeps up with the primary. */
  readonly isReadable: boolean;
  /** Set for a standby that was readable until it lost the majority, and has not compared itself with a primary since. Absent in 0.10.0. */
  readonly wasKeepingUp?: true | undefined;
  /** Set while it is a standby that has fallen behind or is cut off and has clients, or while its server hangs. */
  readonly lagging?: StandbyClients | undefined;
  /** True if its library guards and resets pooled sessions. Absent while it runs that of 0.10.0. */
  readonly guardsPools?: boolean | undefined;
  /** Its rules for TCP connections, in their order. Absent until it has read them, and if the pooler has them already. */
  readonly rules?: readonly RouteRule[] | undefined;
}

export interface CheckRequest {
  readonly id: number;
  /** The running members, the primary first. Only it and its possible successors have a `server`. */
  readonly nodes: ReadonlyArray<{
    readonly name: string;
    readonly agent: string | null;
    readonly server: ServerAddress | null;
  }>;
  /** Some of the databases that the pooler's lookup role may connect to. */
  readonly databases: readonly string[];
  /** The poolers log in one after the other, because together they could use up max_connections. */
  readonly delayMs: Millis;
}

/** No node has this name. */
export const anySuccessor = "*";

export interface PoolerProblem {
  readonly level: "error" | "warning" | "unknown";
  /** The node to which the pooler could not follow a switchover, or `anySuccessor`. */
  readonly successor?: string | undefined;
  /** Completes a sentence that begins with the pooler's name. */
  readonly problem: string;
  readonly fix: string;
  /** Set if the proxy itself is sound. */
  readonly isOfCluster?: true;
}

/** The limits of a `CheckAnswer`, which must fit into a poll. */
export const maxProblems = 8;
export const maxProblemLength = 600;

export interface CheckAnswer {
  readonly id: number;
  readonly problems: readonly PoolerProblem[];
  /** The number of connections that its pools may open to the primary. */
  readonly poolLimit?: number | undefined;
}

/**
 * The revision to report after a failed poll. It is never current, so the agent answers at once. It still names the access rules
 * that the pooler has, because sending them all again would keep a busy agent too slow for the next polls too.
 */
export function outdatedRevision(revision: string): string {
  return revision.replace(/^\S*/, "");
}

export interface PoolerReport {
  readonly name: string;
  /** The revision that the pooler last received from this agent, and has acted on. */
  readonly revision: string;
  /** `drained`: paused, with no transaction running. `down`: PgBouncer does not answer. */
  readonly state: "serving" | "drained" | "down";
  /** False until `proxy setup` has given a lookup role to a directory that has copies of the passwords. */
  readonly usesLookup?: boolean;
  /** True for a controller, and absent for a command. */
  readonly canCheck?: boolean;
  /** True for a container, whose successor may have another name. It is not missed while its key has another pooler. */
  readonly isReplaceable?: boolean;
  readonly checked?: CheckAnswer | undefined;
  /** The request only tests a new connection, and says nothing about the pooler. */
  readonly isTrial?: boolean;
  readonly addresses?: ProxyAddresses | undefined;
  readonly access?: ProxyAccess | undefined;
  /** True if the controller takes the status "102 Processing" as a repetition of the last route. */
  readonly canWait?: boolean;
}

export interface PoolerGoal {
  readonly paused: boolean;
  /** Null keeps the current target. */
  readonly primary: ServerAddress | null;
  /** Set if the primary's own agent asks for the hold. Its server may be healthy, as after a restart of that agent. */
  readonly isHolderAlive?: true;
  /** Set during a planned pause, after which the server may have another version. */
  readonly isPlanned?: true;
  /** Set if the primary's own agent says that it is open. Other nodes still say so for a while after it has crashed. */
  readonly isConfirmed?: true;
  /** Set if the primary has not been writable for `readHoldMs`. The read address then stops waiting for one. */
  readonly isHoldOver?: true;
  /** Set if the clients that would wait are to get an error with this text instead. */
  readonly refusal?: string;
  /** The access rules for the pooler's clients. If absent, it keeps those that it has. */
  readonly rules?: readonly RouteRule[] | undefined;
  /** Changes whenever the server may have stopped admitting a login for which the pooler has connections. */
  readonly revocations?: number;
}

/** `running`: the server cannot be asked, as when it refuses the login. That prolongs the trust in it, but ends no pause. */
export type ProbeResult = "writable" | "not-writable" | "running";

/** A pooler's knowledge of the cluster. */
export class RouteTable {
  readonly #answers = new Map<string, { readonly route: Route; readonly atMs: Millis }>();
  /** Outlasts the answers, so that a node that is cut off cannot lead the pooler back to a replaced primary. */
  #newest: Token = { term: 0, index: 0 };
  #newestAtMs: Millis = 0;
  /** A standby that is cut off or has just started may name a former primary, so at first its word alone is not enough. */
  #trustsStandbysAtMs: Millis = Number.POSITIVE_INFINITY;
  #plannedSinceMs: Millis | null = null;
  readonly #outage = new Outage();
  /** The planned hold that is in force. */
  #planned: { readonly applied: number; readonly holdMs: Millis } | null = null;
  /** The last primary that a route has named, when it was last seen to be writable, and the last hold for it. */
  #watched: { readonly token: Token; readonly primary: ServerAddress; writableAtMs: Millis; heldAtMs?: Millis } | null =
    null;

  heard(agent: string, route: Route, now: Millis): void {
    this.#answers.set(agent, { route, atMs: now });
    const isBacked = (route.fromHolder && route.status === "open") || 2 * this.#answers.size > route.agents.length;
    // This host may reach only a minority of the agents.
    this.#trustsStandbysAtMs = Math.min(this.#trustsStandbysAtMs, isBacked ? now : now + routeExpiryMs);
    if (compareTokens(route.token, this.#newest) < 0) {
      if (!this.#hasGoneBackTo(route, now)) return;
      this.#planned = null;
    }
    this.#newest = route.token;
    this.#newestAtMs = now;
    if (route === this.best(now)) this.#watch(route, now);
  }

  /** A standby's word counts only for a new primary, because a standby without a majority goes on naming the last one. */
  #watch({ status, primary, token, fromHolder }: Route, now: Millis): void {
    // After force-quorum, an open route may name no primary.
    if (status === "hold" || primary === null) {
      const watched = this.#watched ?? (primary && { token, primary, writableAtMs: now });
      this.#watched = watched && { ...watched, heldAtMs: now };
    } else if (fromHolder || !tokensEqual(token, this.#watched?.token ?? null))
      this.#watched = { token, primary, writableAtMs: now };
  }

  /** The primary whose agent is silent. The pooler must ask that server itself, and call `probed`. */
  serverToProbe(now: Millis): ServerAddress | null {
    const route = this.best(now);
    return route?.fromHolder || route?.status === "hold" ? null : (this.#watched?.primary ?? null);
  }

  /** @param primary a result of `serverToProbe` @param askedAtMs when the probe began */
  probed(primary: ServerAddress, result: ProbeResult, askedAtMs: Millis): void {
    const watched = this.#watched;
    if (watched?.primary !== primary) return;
    if (result === "not-writable") watched.writableAtMs = Number.NEGATIVE_INFINITY;
    else if (result === "writable" || !this.#goalOfPrimary(askedAtMs).paused) watched.writableAtMs = askedAtMs;
  }

  /**
   * A cluster forgets its newest tokens if all nodes are restored from snapshots, or if a quorum is forced on a node that lagged.
   * A primary that is merely cut off has no majority, and is no longer open once its lease has ended.
   */
  #hasGoneBackTo({ token, fromHolder, status, agents }: Route, now: Millis): boolean {
    if (!fromHolder || status !== "open" || now - this.#newestAtMs < routeExpiryMs) return false;
    const agrees = (agent: string) => {
      const answer = this.#answers.get(agent);
      return answer !== undefined && now - answer.atMs < routeExpiryMs && tokensEqual(answer.route.token, token);
    };
    return 2 * agents.filter(agrees).length > agents.length;
  }

  lost(agent: string): void {
    this.#answers.delete(agent);
  }

  best(now: Millis): Route | undefined {
    const [best] = [...this.#answers.values()]
      .filter(({ route, atMs }) => now - atMs < routeExpiryMs && compareTokens(route.token, this.#newest) === 0)
      .map(({ route }) => route)
      .sort((a, b) => Number(b.fromHolder) - Number(a.fromHolder) || b.applied - a.applied);
    return best?.status === "open" && now < this.#trustsStandbysAtMs ? undefined : best;
  }

  /** What the data nodes have recently said about themselves. */
  nodes(now: Millis): RouteNode[] {
    return [...this.#answers.values()].flatMap(({ route, atMs }) => (now - atMs < routeExpiryMs && route.node) || []);
  }

  /** The standbys that have recently offered to serve reads. */
  readable(now: Millis): string[] {
    return this.nodes(now).flatMap(({ name, isReadable }) => (isReadable ? name : []));
  }

  goal(now: Millis): PoolerGoal {
    const goal = this.#goalOfPrimary(now);
    const isPlanned = goal.paused && goal.isPlanned;
    this.#outage.served(isPlanned ? now : (this.#watched?.writableAtMs ?? Number.NEGATIVE_INFINITY));
    if (isPlanned || goal.primary !== null) {
      this.#outage.end();
      return goal;
    }
    const answers = [...this.#answers.values()].filter(({ atMs }) => now - atMs < routeExpiryMs);
    const outlooks = answers.map(({ route }) => route.outlook);
    const refusal = this.#outage.refusal(outlooks, now);
    return refusal === null ? goal : { ...goal, refusal };
  }

  #goalOfPrimary(now: Millis): PoolerGoal {
    const goal = this.#goalOfRoutes(now);
    if (this.#watched === null || goal.isPlanned) return goal;
    const { primary, writableAtMs, heldAtMs } = this.#watched;
    // Without `isHolderAlive`, the pause no longer spares the logins that wait for the lease.
    if (now - writableAtMs >= writableForMs)
      return { paused: true, primary: null, ...(now - writableAtMs >= readHoldMs && { isHoldOver: true }) };
    if (goal.paused) return goal;
    // Neither silence nor a standby ends a hold. A primary that restarts in place accepts logins before it has opened.
    if (heldAtMs !== undefined && heldAtMs >= writableAtMs) return { paused: true, primary: null, isHolderAlive: true };
    return { ...goal, primary: goal.primary ?? primary };
  }

  #goalOfRoutes(now: Millis): PoolerGoal {
    const route = this.best(now);
    const isPlanned = () => now - (this.#plannedSinceMs ?? now) < (this.#planned?.holdMs ?? 0);
    // A node that has not learned of the pause, as just after its start, cannot end it.
    if (isPlanned() && (route === undefined || route.applied < (this.#planned?.applied ?? 0)))
      return { paused: true, primary: null, isPlanned: true };
    this.#planned = null;
    if (route === undefined) return { paused: false, primary: null };
    if (route.status === "hold") {
      if (route.holdMs !== undefined) {
        this.#plannedSinceMs ??= now;
        this.#planned = { applied: route.applied, holdMs: route.holdMs };
      }
      return {
        paused: true,
        primary: null,
        ...(route.fromHolder && { isHolderAlive: true }),
        ...(isPlanned() && { isPlanned: true }),
      };
    }
    this.#plannedSinceMs = null;
    return { paused: route.status === "drain", primary: route.primary, ...(route.fromHolder && { isConfirmed: true }) };
  }
}
