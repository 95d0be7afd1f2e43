/** `pg_replica proxy follow`: polls every agent, and pauses, repoints and resumes the proxies on this host. */

import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { CliError, describeError } from "../../../../cli/errors.js";
import type { Terminal } from "../../../../cli/output/terminal.js";
import { Queue } from "../../../../storage/queue.js";
import {
  type CheckAnswer,
  type CheckRequest,
  outdatedRevision,
  type PoolerReport,
  type Route,
  RouteTable,
  type ServerAddress,
} from "../../state/route.js";
import { type ClusterTrust, isSameTrust } from "../../state/trust.js";
import {
  type ControllerSettings,
  poolerName,
  poolerPaths,
  readControllerSettings,
  readIni,
} from "../directory/files.js";
import { iniSetting } from "../directory/ini.js";
import { writePoolerTrust, writePublicCa, writeRefusalKeyPair } from "../directory/trust-files.js";
import { migrateDirectory } from "../migration/migrate.js";
import { NodeAddresses } from "../nodes/addresses.js";
import { LostServers, tryConnect } from "../nodes/lost-servers.js";
import { agentOnThisMachine } from "../nodes/machine-node.js";
import { agentHost, findRoute, pollRoute, RevokedKeyError, routePoller } from "../nodes/route-client.js";
import { Pooler } from "../pgbouncer/pgbouncer.js";
import { ReplacedPrograms } from "../processes/replaced.js";
import { Checker } from "./checker.js";
import { ProxyController } from "./proxy.js";
import { announceReadiness } from "./readiness.js";
import { SavedSettings } from "./saved-settings.js";

const retryMs = 250;
const rediscoverMs = 2000;
const tlsRetryMs = 10_000;
const probeMs = 1000;
const drainPollMs = 5;
/** A pooler that is still draining reports this often. */
const drainReportMs = 200;
/** So does one that is still checking. It cannot hear of a failover in between. */
const checkReportMs = 50;
/** Lets the agents answer before a controller that restarts during a switchover concludes that it is cut off. */
const startupMs = 1000;
/** HAProxy should hold its clients before the pooler reports a drain, but one that hangs must not hold up the polls. */
const haproxyWaitMs = 100;

export function runFollow(directory: string, terminal: Terminal): Promise<never> {
  const settings = readControllerSettings(directory);
  if (settings === null) {
    const file = poolerPaths(resolve(directory)).controller;
    throw new CliError("no-pooler", `"${file}" is missing or invalid`, 'Run "pg_replica proxy setup".');
  }
  const log = (text: string) => terminal.note(`${new Date().toISOString()} ${text}`);
  try {
    migrateDirectory(resolve(directory));
  } catch (error) {
    // A full disk must not keep the proxy from serving.
    log(`could not update the files of an earlier release: ${describeError(error)}`);
  }
  return new Controller(resolve(directory), settings, log).run();
}

class Controller {
  readonly #directory: string;
  readonly #log: (text: string) => void;
  readonly #nodes: NodeAddresses;
  readonly #pooler: Pooler;
  readonly #proxy: ProxyController;
  readonly #programs: ReplacedPrograms;
  readonly #checker: Checker;
  readonly #report: PoolerReport;
  readonly #routes = new RouteTable();
  readonly #polled = new Set<string>();
  /** The last problem logged for each subject. */
  readonly #problems = new Map<string, string>();
  readonly #saved: SavedSettings;
  #check: { readonly id: number; readonly answer: Promise<CheckAnswer> } | null = null;
  /** Set until the primary accepts this key or its successor. */
  #revokedKey: string | null = null;
  #verifiesNames = true;
  #hasReachedPooler = false;
  readonly #passes = new Queue();

  constructor(directory: string, settings: ControllerSettings, log: (text: string) => void) {
    this.#directory = directory;
    this.#saved = new SavedSettings(directory, settings, log);
    this.#log = log;
    const { addresses } = poolerPaths(directory);
    this.#nodes = new NodeAddresses(addresses, (error) => this.#logOnce(`could not update "${addresses}"`, error));
    const lost = new LostServers();
    this.#pooler = new Pooler(directory, settings.port, log, lost.isGone);
    const isRevoked = () => this.#revokedKey !== null;
    this.#proxy = new ProxyController({
      directory,
      pooledPort: settings.port,
      table: this.#routes,
      nodes: this.#nodes,
      lost,
      isRevoked,
      log,
    });
    this.#programs = new ReplacedPrograms(directory, settings.port);
    const usesLookup = iniSetting(readIni(directory), "auth_query") !== undefined;
    const traits = { usesLookup, canCheck: true, isReplaceable: settings.isReplaceable === true };
    this.#report = { name: poolerName(settings.port), revision: "", state: "serving", ...traits };
    const trial = { ...this.#report, isTrial: true };
    this.#checker = new Checker(directory, settings.port, (agent) => pollRoute(agent, this.#settings, trial));
  }

  get #settings(): ControllerSettings {
    return this.#saved.current;
  }

  async run(): Promise<never> {
    this.#trackMembers();
    // HAProxy may still be refusing clients for an earlier controller, although the primary is back.
    void this.#proxy.converge().then(() => this.#proxy.listen());
    void this.#askOwnNode();
    void this.#changeToTls();
    void this.#probePrimary();
    void announceReadiness(this.#directory, () => this.#hasReachedPooler, this.#log);
    for (await sleep(startupMs); ; await sleep(retryMs)) {
      await this.#converge();
      this.#trackMembers();
      const route = this.#routes.best(performance.now());
      if (route?.status !== "open" || route.primary === null) continue;
      this.#checker.noteRoles(this.#pooler.pools, this.#dialed(route.primary));
      if (this.#programs.shouldRestartController(performance.now())) {
        this.#log("restarting, because pg_replica or one of its libraries was replaced");
        await this.#passes.run(async () => process.exit());
      }
    }
  }

  #trackMembers(): void {
    this.#updateSettings(this.#routes.best(performance.now()));
    try {
      this.#verifiesNames = iniSetting(readIni(this.#directory), "server_tls_sslmode") === "verify-full";
      this.#proxy.readFiles();
    } catch (error) {
      this.#logOnce("could not read the settings", error);
    }
    for (const agent of this.#settings.agents) {
      this.#nodes.refresh(agentHost(agent));
      if (!this.#polled.has(agent)) void this.#poll(agent);
    }
  }

  /** If every node has a new address, none of the saved ones answers. A node on this machine still knows the members. */
  async #askOwnNode(): Promise<never> {
    for (;;) {
      await sleep(rediscoverMs);
      if (this.#routes.best(performance.now()) !== undefined) continue;
      try {
        const agent = await agentOnThisMachine(this.#directory, this.#settings.agents);
        const route = agent && (await findRoute({ ...this.#settings, agents: [agent] }).catch(() => null));
        if (route) this.#updateSettings(route);
      } catch (error) {
        this.#logOnce("could not ask this machine's node for the members", error);
      }
    }
  }

  /** A silent agent may mean a fenced server, or only a closed HTTP port. The server itself can tell which. */
  async #probePrimary(): Promise<never> {
    for (;;) {
      await sleep(probeMs);
      const askedAtMs = performance.now();
      const primary = this.#routes.serverToProbe(askedAtMs);
      if (primary === null) continue;
      const result = await this.#checker.probe(this.#dialed(primary));
      if (result !== null) this.#routes.probed(primary, result, askedAtMs);
    }
  }

  /** A server that has stopped with its agent may return as a standby before the next probe. */
  async #noticeStoppedPrimary(): Promise<void> {
    const askedAtMs = performance.now();
    const primary = this.#routes.serverToProbe(askedAtMs);
    if (primary === null) return;
    const error = await tryConnect(this.#nodes.ipOf(primary.host), primary.port, retryMs);
    if (error === "ECONNREFUSED") this.#routes.probed(primary, "not-writable", askedAtMs);
  }

  /** PgBouncer forgets an address when DNS fails, so it gets a host name only if it must find that name in a certificate. */
  #dialed(server: ServerAddress): ServerAddress {
    return this.#verifiesNames ? server : { ...server, host: this.#nodes.ipOf(server.host) };
  }

  #updateSettings(route: Route | undefined, firstTrust?: ClusterTrust): void {
    let isOwnDirectory = true;
    try {
      isOwnDirectory = this.#saved.update(route, firstTrust);
    } catch (error) {
      this.#logOnce(`could not update "${poolerPaths(this.#directory).controller}"`, error);
    }
    if (!isOwnDirectory) return;
    try {
      writeRefusalKeyPair(this.#directory, this.#settings.trust);
    } catch (error) {
      this.#logOnce("clients that verify the server will not see why they are refused", error);
    }
    try {
      if (writePoolerTrust(this.#directory, this.#settings.trust)) this.#pooler.requestReload();
      writePublicCa(this.#directory, this.#settings.trust);
    } catch (error) {
      this.#logOnce("could not save the cluster's CA certificates", error);
    }
  }

  /**
   * A proxy that has no CA, as when its cluster had no TLS, cannot verify the first one that it is offered. It changes
   * over once that costs it no agent, because an intermediary may let only plain HTTP through.
   */
  async #changeToTls(): Promise<void> {
    while (this.#settings.trust === undefined) {
      await sleep(rediscoverMs);
      const route = this.#routes.best(performance.now());
      if (route?.trust === undefined || route.status !== "open") continue;
      const { trust } = route;
      const answering = this.#settings.agents.filter((agent) => !this.#problems.has(pollSubject(agent)));
      try {
        const trials = answering.map((agent) => findRoute({ ...this.#settings, trust, agents: [agent] }));
        if ((await Promise.all(trials)).length > 0) this.#updateSettings(route, trust);
      } catch (error) {
        this.#logOnce("could not change to TLS", error);
        await sleep(tlsRetryMs);
      }
    }
  }

  async #poll(agent: string): Promise<void> {
    const subject = pollSubject(agent);
    const poll = routePoller(agent, () => this.#settings);
    let report = this.#report;
    let repeat = () => {};
    this.#polled.add(agent);
    while (this.#settings.agents.includes(agent)) {
      const { key } = this.#settings;
      try {
        const route = await poll({ ...report, ...this.#proxy.report }, repeat);
        // A node that lags may still accept a revoked key.
        if (route.fromHolder) this.#revokedKey = null;
        this.#problems.delete(subject);
        this.#hear(agent, route);
        // PgBouncer needs a new CA before it connects to the servers again.
        if (this.#settings.trust !== undefined && !isSameTrust(route.trust, this.#settings.trust))
          this.#updateSettings(this.#routes.best(performance.now()));
        repeat = () => this.#hear(agent, { ...route, node: route.node && { ...route.node, rules: undefined } });
        const state = await (route.status === "drain" ? this.#drain() : this.#converge());
        const checked = route.check && (await this.#answer(route.check));
        report = { ...report, revision: route.revision, state, checked };
      } catch (error) {
        this.#logOnce(subject, error);
        if (error instanceof RevokedKeyError) this.#noteRevoked(key);
        this.#routes.lost(agent);
        void this.#noticeStoppedPrimary();
        const revision = outdatedRevision(report.revision);
        // The agent's server may have crashed too, and PgBouncer rejects clients until it is paused.
        if (revision !== report.revision) void this.#converge();
        report = { ...report, revision };
        await sleep(retryMs);
      }
    }
    this.#polled.delete(agent);
  }

  #hear(agent: string, route: Route): void {
    this.#routes.heard(agent, route, performance.now());
    for (const server of route.servers) this.#nodes.refresh(server.host);
    this.#proxy.heard(route);
    this.#pooler.heard(route);
  }

  /** The answer travels in a poll, because the poll's connection may be the only one that the controller can still use. */
  #answer(request: CheckRequest): Promise<CheckAnswer | undefined> {
    if (this.#check?.id !== request.id) this.#check = { id: request.id, answer: this.#runCheck(request) };
    return Promise.race([this.#check.answer, sleep(checkReportMs, undefined)]);
  }

  async #runCheck(request: CheckRequest): Promise<CheckAnswer> {
    const nodes = request.nodes.map((node) => ({ ...node, server: node.server && this.#dialed(node.server) }));
    const [answer, ofProxy] = await Promise.all([
      this.#checker.check({ ...request, nodes }, this.#proxy.primaryAccess),
      this.#proxy.problems(),
    ]);
    // The primary address is closed too if the primary keeps this host out.
    const isKeptOut = answer.problems.some(({ level, successor }) => level === "error" && successor === undefined);
    return { ...answer, problems: [...answer.problems, ...(isKeptOut ? [] : ofProxy), ...this.#programs.problems()] };
  }

  #noteRevoked(key: string): void {
    // A lost node's address may have passed to the primary of another cluster. A revocation reaches a majority of this one.
    const { agents } = this.#settings;
    if (2 * agents.filter((agent) => this.#problems.has(pollSubject(agent))).length < agents.length) return;
    this.#revokedKey = key;
    // The directory may have been generated again, with a new key. The sessions of the old key end in any case.
    this.#saved.reread();
    void this.#converge();
  }

  async #drain(): Promise<PoolerReport["state"]> {
    for (const untilMs = performance.now() + drainReportMs; ; await sleep(drainPollMs)) {
      const state = await this.#converge();
      if (state !== "serving" || performance.now() >= untilMs) return state;
    }
  }

  async #converge(): Promise<PoolerReport["state"]> {
    const ofHaproxy = Promise.race([this.#proxy.converge(), sleep(haproxyWaitMs)]);
    const [state] = await Promise.all([this.#convergePooler(), ofHaproxy]);
    return state;
  }

  /** Resolves with the result of a pass that starts after this call. Passes run one at a time. */
  readonly #convergePooler = this.#passes.coalesce(async (): Promise<PoolerReport["state"]> => {
    const subject = "could not control PgBouncer";
    try {
      if (this.#revokedKey !== null) {
        const { key } = readControllerSettings(this.#directory) ?? this.#settings;
        await this.#pooler.close(key !== this.#revokedKey);
        return "down";
      }
      const goal = { ...this.#routes.goal(performance.now()), ...this.#proxy.pooledAccess };
      const state = await this.#pooler.converge(goal, goal.primary && this.#dialed(goal.primary));
      this.#problems.delete(subject);
      this.#hasReachedPooler = true;
      return state;
    } catch (error) {
      this.#logOnce(subject, error);
      return "down";
    }
  });

  #logOnce(subject: string, error: unknown): void {
    const problem = describeError(error);
    if (this.#problems.get(subject) !== problem) this.#log(`${subject}: ${problem}`);
    this.#problems.set(subject, problem);
  }
}

function pollSubject(agent: string): string {
  return `could not poll ${agent}`;
}
