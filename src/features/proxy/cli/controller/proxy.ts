/** The controller's work besides PgBouncer: the primary and read addresses, and the report of where clients connect. */
import { existsSync } from "node:fs";
import { describeError } from "../../../../cli/errors.js";
import { isLoopback } from "../../../../cli/node/peers.js";
import type { ProxyAddresses } from "../../../../control/view/node-view.js";
import { Queue } from "../../../../storage/queue.js";
import { LastStandbys, StaleStandbys } from "../../state/keeping-up.js";
import type { PrimaryAccess } from "../../state/lockouts.js";
import type { PoolerGoal, PoolerProblem, PoolerReport, Route, RouteTable } from "../../state/route.js";
import { poolerPaths, readIni } from "../directory/files.js";
import { closedRouting } from "../directory/haproxy-files.js";
import { iniSetting } from "../directory/ini.js";
import { admittedNetworks, isLocalProxy, type ProxySettings, readProxySettings } from "../directory/settings.js";
import { Haproxy, type HaproxyGoal } from "../haproxy/haproxy.js";
import { ProxyRoutes } from "../haproxy/routes.js";
import type { NodeAddresses } from "../nodes/addresses.js";
import type { LostServers } from "../nodes/lost-servers.js";
import { pgbouncerPid, pgbouncerVersion } from "../processes/pgbouncer.js";
import { Refuser } from "../refusal/refuser.js";
import { checkOwnAddresses } from "./address-check.js";

export interface ProxyOptions {
  readonly directory: string;
  readonly pooledPort: number;
  readonly table: RouteTable;
  readonly nodes: NodeAddresses;
  readonly lost: LostServers;
  readonly isRevoked: () => boolean;
  readonly log: (text: string) => void;
}

export class ProxyController {
  readonly #options: ProxyOptions;
  readonly #stale = new StaleStandbys();
  readonly #last = new LastStandbys();
  readonly #routes: ProxyRoutes;
  readonly #haproxy: Haproxy;
  /** Null for a proxy that serves only the pooled address. */
  #settings: ProxySettings | null;
  /** Where this host's clients connect. The controller tells the agents, and `uri` and `list` show it. */
  #addresses: ProxyAddresses | undefined;
  /** True if PgBouncer serves only this host and its containers. */
  #isLocal = false;
  #pgbouncer: { readonly pid: number; readonly version?: string | undefined } = { pid: 0 };
  #failure: string | null = null;
  #refusal: string | undefined;

  constructor(options: ProxyOptions) {
    const { directory, log, lost } = options;
    this.#options = options;
    this.#routes = new ProxyRoutes(options.nodes);
    this.#haproxy = new Haproxy(directory, log, lost.isGone);
    this.#settings = readProxySettings(directory);
  }

  /** Opens the sockets to which both proxies send their clients while there is no primary. */
  listen(): void {
    const { directory, table, log } = this.#options;
    const reason = () => table.goal(performance.now()).refusal ?? "the cluster has no primary";
    new Refuser(directory, reason).listen(log);
  }

  get report(): Pick<PoolerReport, "addresses" | "access"> {
    const settings = this.#settings;
    const access = {
      sources: this.#routes.sources,
      admit: settings?.admit ?? [],
      isLocal: settings === null ? this.#isLocal : isLocalProxy(settings),
      hasHaproxy: settings !== null,
      filtersPool: existsSync(poolerPaths(this.#options.directory).hba),
    };
    return { addresses: this.#addresses, access };
  }

  get pooledAccess(): Pick<PoolerGoal, "rules" | "revocations"> {
    const chosen = this.#settings ? admittedNetworks(this.#settings) : [];
    const rules = this.#routes.pooledRules(chosen, this.#settings !== null && this.#isLocal);
    return { rules, revocations: this.#routes.revocations };
  }

  /** Call after the table has heard this route. */
  heard(route: Route): void {
    this.#routes.heard(route);
    this.#routes.follow(this.#options.table.best(performance.now()));
  }

  /** Notices what a repeated `proxy setup` has changed. @throws CliError */
  readFiles(): void {
    const { directory, pooledPort, table, nodes } = this.#options;
    this.#settings = readProxySettings(directory) ?? this.#settings;
    const ini = readIni(directory);
    const served = this.#settings?.containers === undefined ? iniSetting(ini, "listen_addr") : this.#settings.bind;
    const bound = (served ?? "*").split(/ *, */);
    this.#isLocal = bound.every(isLoopback);
    const primary = table.best(performance.now())?.primary;
    const source = primary && nodes.of(primary)?.source;
    if (!source) return;
    const host = bound.find((one) => !isLoopback(one)) ?? bound[0] ?? "*";
    const pid = pgbouncerPid(directory);
    if (pid !== this.#pgbouncer.pid)
      this.#pgbouncer = { pid, version: pgbouncerVersion(`/proc/${pid}/exe`) ?? undefined };
    this.#addresses = {
      host: this.#settings?.address ?? (["*", "0.0.0.0", "::"].includes(host) ? source : host),
      isLocal: this.#isLocal,
      primaryPort: this.#settings?.primaryPort,
      readPort: this.#settings?.readPort,
      pooledPort,
      poolMode: iniSetting(ini, "pool_mode") ?? "transaction",
      pgbouncerVersion: this.#pgbouncer.version,
    };
  }

  /** Resolves after a pass that starts after this call. Never rejects. */
  readonly converge = new Queue().coalesce(async () => {
    try {
      // With the settings from before a `proxy setup`, the pass would refuse the clients that the command has just admitted.
      this.#settings = readProxySettings(this.#options.directory) ?? this.#settings;
    } catch {
      // `readFiles` reports an invalid file.
    }
    this.#noteRefusal(this.#options.isRevoked() ? undefined : this.#options.table.goal(performance.now()).refusal);
    if (this.#settings === null) return;
    const goal = this.#goal(this.#settings);
    const failure = await this.#haproxy.converge(goal).then(() => null, describeError);
    if (failure !== null && failure !== this.#failure) this.#options.log(`could not control HAProxy: ${failure}`);
    this.#failure = failure;
  });

  #noteRefusal(refusal: string | undefined): void {
    if (refusal !== undefined && refusal !== this.#refusal)
      this.#options.log(`refusing the clients that would have to wait: ${refusal}`);
    this.#refusal = refusal;
  }

  get primaryAccess(): PrimaryAccess {
    const access = this.#routes.primaryAccess;
    return this.#settings === null ? { ...access, isLeftOut: false } : access;
  }

  async problems(): Promise<PoolerProblem[]> {
    const { pooledPort } = this.#options;
    if (this.#settings === null) return [];
    if (this.#failure === null) {
      const known = this.#routes.problems(this.#settings);
      const fix = `Run "pg_replica proxy setup" on its host, and see the log of pg_replica-haproxy-${pooledPort}.`;
      const closed = await checkOwnAddresses(this.#settings, known[0]?.fix ?? fix);
      return [...closed, ...known];
    }
    const problem = `cannot control HAProxy, which serves its primary and read addresses: ${this.#failure}`;
    return [{ level: "error", problem, fix: `See "systemctl status pg_replica-haproxy-${pooledPort}" on its host.` }];
  }

  #goal(settings: ProxySettings): HaproxyGoal {
    const { table, isRevoked } = this.#options;
    if (isRevoked()) return { held: [], routing: closedRouting, refuses: false };
    const now = performance.now();
    const route = table.best(now);
    this.#routes.follow(route);
    const ofPrimary = table.goal(now);
    const lost = this.#lostServers(ofPrimary.refusal !== undefined, now);
    const reachable = (names: readonly string[]) => names.filter((name) => !lost.includes(name));
    const last = this.#last.choose(table.nodes(now), route?.fromHolder === true && route.status === "open", now);
    const goal = this.#routes.goal(settings, ofPrimary, reachable(table.readable(now)), lost, reachable(last));
    const { stale, busy } = this.#staleStandbys(now);
    return { ...goal, stale: [...new Set([...stale, ...lost])], busy };
  }

  /** While the cluster works, an agent that is heard reports its own server's silence, and spares a long transaction. */
  #lostServers(refuses: boolean, now: number): string[] {
    const { table, nodes, lost } = this.#options;
    const heard = table.nodes(now).map(({ name }) => name);
    return this.#routes.servers.flatMap((server) => {
      const ip = nodes.of(server)?.ip;
      const contact = ip === undefined ? undefined : lost.poll(ip, server.port, now);
      const hangs = contact === "silent" && (refuses || !heard.includes(server.name));
      return contact === "lost" || hangs ? server.name : [];
    });
  }

  #staleStandbys(now: number): ReturnType<StaleStandbys["choose"]> {
    const { table } = this.#options;
    const route = table.best(now);
    // Without a working primary, no standby falls further behind.
    const servers = route?.fromHolder && route.status === "open" ? route.servers : [];
    const lagging = table.nodes(now).flatMap(({ name, lagging: clients }) => {
      const server = servers.find((one) => one.name === name);
      return server && clients ? { name, clients, source: this.#options.nodes.of(server)?.source } : [];
    });
    return this.#stale.choose(lagging, table.readable(now).length > 0, now);
  }
}
