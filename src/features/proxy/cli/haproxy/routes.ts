/** Turns the agents' routes into a goal for HAProxy. */

import {
  type AdmissionVerdict,
  admitsApplications,
  clientVerdicts,
  type Destination,
  ownHost,
  rulesByAddress,
} from "../../state/admission.js";
import { isLeftOut, type PrimaryAccess } from "../../state/lockouts.js";
import { mayRevoke } from "../../state/resolved-rules.js";
import type { PoolerGoal, PoolerProblem, Route, RouteRule, ServerAddress } from "../../state/route.js";
import { type Listener, listeners, type Routing } from "../directory/haproxy-files.js";
import { anyClient } from "../directory/hba.js";
import { admittedNetworks, isLocalProxy, type ProxySettings } from "../directory/settings.js";
import type { NodeAddresses } from "../nodes/addresses.js";
import type { HaproxyGoal } from "./haproxy.js";

export class ProxyRoutes {
  readonly #addresses: Pick<NodeAddresses, "of">;
  /** The last rules of each node. They outlast a restart of its agent. */
  readonly #rules = new Map<string, readonly RouteRule[]>();
  readonly #verdicts = new Map<Listener, { readonly input: string; readonly verdicts: readonly AdmissionVerdict[] }>();
  #servers: readonly ServerAddress[] = [];
  #primary: ServerAddress | null = null;
  #pooledRules: readonly RouteRule[] | undefined;
  #revocations = 0;

  constructor(addresses: Pick<NodeAddresses, "of">) {
    this.#addresses = addresses;
  }

  heard({ node }: Pick<Route, "node">): void {
    if (node?.rules !== undefined) this.#rules.set(node.name, node.rules);
  }

  /** @param route the best one */
  follow(route: Pick<Route, "status" | "primary" | "servers"> | undefined): void {
    if (route !== undefined && this.#primary === null) this.#servers = route.servers;
    // During a hold, the node that a route names may not have been promoted yet.
    if (route === undefined || route.status === "hold" || route.primary === null) return;
    const { primary, servers } = route;
    this.#primary = primary;
    this.#servers = servers;
    const [before, after] = [this.#pooledRules, this.#rulesOf(primary)[0]];
    if (before && after && before !== after && mayRevoke(before, after)) this.#revocations++;
    this.#pooledRules = after;
  }

  get servers(): readonly ServerAddress[] {
    return this.#servers;
  }

  /** See `PoolerGoal`. */
  get revocations(): number {
    return this.#revocations;
  }

  get primaryAccess(): PrimaryAccess {
    const destinations = this.#primary === null ? [] : this.#destinations([this.#primary]);
    return {
      destination: destinations[0],
      isLeftOut: destinations.some(({ rules, source }) => isLeftOut(rules, source)),
    };
  }

  /** See `ProxyAccess`. */
  get sources(): Record<string, string> {
    const known = this.#servers.flatMap((server) => {
      const source = this.#addresses.of(server)?.source;
      return source === undefined ? [] : [[server.name, source]];
    });
    return Object.fromEntries(known);
  }

  /** PgBouncer sees the role and the database, so it can apply the primary's rules to the client's own address. */
  pooledRules(chosen: readonly string[], isLocal: boolean): RouteRule[] | undefined {
    if (isLocal) return [...ownHost(true), ...chosen].map(anyClient);
    return this.#pooledRules && [...chosen.map(anyClient), ...this.#pooledRules];
  }

  /**
   * @param readable the standbys that keep up
   * @param lost the nodes that this host cannot reach
   * @param last the standbys that serve reads if neither one of those nor the last primary can
   */
  goal(
    settings: ProxySettings,
    { paused, isHoldOver, refusal }: Pick<PoolerGoal, "paused" | "isHoldOver" | "refusal">,
    readable: readonly string[],
    lost: readonly string[] = [],
    last: readonly string[] = [],
  ): HaproxyGoal {
    const primary = this.#primary;
    const refuses = refusal !== undefined;
    const lacksPrimary = primary === null ? refuses : lost.includes(primary.name);
    const standbysAmong = (names: readonly string[]) =>
      this.#servers.filter((one) => this.#addresses.of(one) && names.includes(one.name) && one.name !== primary?.name);
    const current = standbysAmong(readable);
    const standbys = current.length === 0 && paused && lacksPrimary ? standbysAmong(last) : current;
    const readsWait = standbys.length === 0 && (!isHoldOver || lacksPrimary);
    const held = paused ? listeners.filter((listener) => listener === "primary" || readsWait) : [];
    const writers = primary !== null && this.#addresses.of(primary) !== undefined ? [primary] : [];
    // A routing ends the sessions on all other primaries, so one without a primary has to wait for the refusals.
    if (writers.length === 0 && !(refuses && standbys.length > 0)) return { held, routing: null, refuses };
    const readers = standbys.length > 0 ? standbys : writers;
    const routing: Routing = {
      servers: this.#servers
        .map((server) => ({ name: server.name, ip: this.#addresses.of(server)?.ip ?? null, port: server.port }))
        .sort((a, b) => (a.name < b.name ? -1 : 1)),
      targets: { primary: writers.map(({ name }) => name), read: readers.map(({ name }) => name).sort() },
      verdicts: {
        primary: this.#decide("primary", writers, settings),
        read: this.#decide("read", readers, settings),
      },
    };
    return { held, routing, refuses };
  }

  /** Each node reports what its own rules do to the clients from other hosts. */
  problems(settings: ProxySettings): PoolerProblem[] {
    const primary = this.#primary;
    if (primary === null) return [];
    const warning = (problem: string, fix: string) => [{ level: "warning" as const, problem, fix }];
    if (this.#addresses.of(primary) === undefined)
      return warning(`cannot find the primary's host "${primary.host}"`, "Check DNS and the routes on its host.");
    if (this.#destinations([primary]).length === 0)
      return warning(
        "has not received the access rules, so HAProxy may refuse all clients",
        "Correct any error in pg_hba.conf.",
      );
    const admits = (server: ServerAddress) =>
      this.#destinations([server]).every(({ rules, source }) => admitsApplications(rulesByAddress(rules)(source)));
    // Only a difference between the nodes is certain, because the network may translate this host's address.
    const closed = isLocalProxy(settings) && admits(primary) ? this.#servers.filter((server) => !admits(server)) : [];
    return closed.flatMap(({ name }) =>
      warning(
        `could not use node "${name}", where no rule admits an application from ${this.sources[name]}`,
        'Admit the applications on all nodes with "pg_replica config allow".',
      ),
    );
  }

  #decide(
    listener: Listener,
    servers: readonly ServerAddress[],
    settings: ProxySettings,
  ): readonly AdmissionVerdict[] | null {
    const destinations = this.#destinations(servers);
    if (destinations.length === 0) return null;
    const policy = { admit: admittedNetworks(settings), isLocal: isLocalProxy(settings) };
    const input = JSON.stringify([destinations, policy]);
    const before = this.#verdicts.get(listener);
    const verdicts = before?.input === input ? before.verdicts : clientVerdicts(destinations, policy);
    this.#verdicts.set(listener, { input, verdicts });
    return verdicts;
  }

  #destinations(servers: readonly ServerAddress[]): Destination[] {
    return servers.flatMap((server) => {
      const source = this.#addresses.of(server)?.source;
      return source === undefined ? [] : this.#rulesOf(server).map((rules) => ({ rules, source }));
    });
  }

  /** A node whose agent has never answered can still become the primary. The other nodes' rules then stand in for its own. */
  #rulesOf(server: ServerAddress): Array<readonly RouteRule[]> {
    const known = this.#rules.has(server.name) ? [server] : this.#servers;
    return known.map(({ name }) => this.#rules.get(name)).filter((rules) => rules !== undefined);
  }
}
