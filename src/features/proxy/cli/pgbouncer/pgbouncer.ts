/** Brings one PgBouncer to the wanted state from any state, including one left by a controller that was killed. */
import { statSync } from "node:fs";
import { readFileIfThere, replaceFileDurably } from "../../../../storage/durable-file.js";
import type { PoolerGoal, PoolerReport, Route, ServerAddress } from "../../state/route.js";
import {
  noPrimaryIni,
  parsePrimaryIni,
  parseUnreportedPid,
  poolerPaths,
  primaryIni,
  readIni,
  refusalIni,
  revokedIni,
  versionIni,
  withOwnReset,
  writeIfChanged,
} from "../directory/files.js";
import { poolerHba } from "../directory/hba.js";
import { Renewals } from "../directory/renewals.js";
import { needsReports, type RunningPgbouncer, sessionPolicy } from "../directory/sessions.js";
import type { IsGone } from "../nodes/lost-servers.js";
import { Pinger } from "../nodes/ping.js";
import { Watchdog } from "../processes/watchdog.js";
import { AdminConsole, type Pool, serverCount } from "./console.js";
import { hasNoServer, WaitingClients } from "./waiting-clients.js";

/** How long a pause waits for server logins before it aborts them. */
const loginWaitMs = 1000;
/** The same for a pause that can be postponed instead. The controller cannot act on a failover meanwhile. */
const shortLoginWaitMs = 250;

export class Pooler {
  readonly #console: AdminConsole;
  readonly #watchdog: Watchdog;
  readonly #waitingClients: WaitingClients;
  readonly #renewals: Renewals;
  readonly #directory: string;
  readonly #paths: ReturnType<typeof poolerPaths>;
  readonly #refusalIni: string;
  readonly #log: (text: string) => void;
  readonly #isGone: IsGone;
  /** `pausing`: the pools cannot grow, and the pause is postponed until their logins have finished. */
  #state: "unknown" | "serving" | "pausing" | "paused" = "unknown";
  #pausedAtMs = 0;
  /** The node that `#target` names, with its host name and its address; null until an agent has named one. */
  #primary: (ServerAddress & { readonly hosts: readonly string[] }) | null = null;
  /** True until the connections to a replaced primary are closed. */
  #mustLetGo = false;
  /** PgBouncer reports the parameters of a pool's first login to all later clients, and a fenced server sets in_hot_standby. */
  #mayRememberFence = false;
  /** True until PgBouncer has read its changed files, and has forgotten the server's parameters. */
  #mustReload = false;
  /** Is separate from `#mustReload`, because it can be set in the middle of a reload. */
  #isReloadRequested = false;
  /** Null at first, because the rules may have changed while no controller was running. */
  #revocations: number | null = null;
  /** True until PgBouncer has forgotten the logins that the controller has refused. */
  #hasRefused = false;
  /** Null while an agent tells the state of the target. */
  #pinger: Pinger | null = null;
  #running: (RunningPgbouncer & { readonly pid: number }) | null = null;
  /** Whether each node's library guarded pooled sessions when the node was last heard. */
  readonly #guardsPools = new Map<string, boolean>();
  /** Until then, a failover can lead to an earlier library, for which PgBouncer must not track search_path (CVE-2025-12819). */
  #isUpgraded = false;

  constructor(directory: string, port: number, log: (text: string) => void, isGone: IsGone = () => false) {
    this.#isGone = isGone;
    this.#directory = directory;
    this.#paths = poolerPaths(directory);
    this.#refusalIni = refusalIni(directory);
    this.#console = new AdminConsole(directory, port);
    this.#watchdog = new Watchdog(this.#paths.pid);
    this.#waitingClients = new WaitingClients(this.#console, log);
    this.#renewals = new Renewals(directory, log);
    this.#log = log;
  }

  /** PgBouncer's unit writes the file too. */
  get #target(): string | null {
    return readFileIfThere(this.#paths.primary);
  }

  /** As last seen while serving. */
  get pools(): readonly Pool[] {
    return this.#waitingClients.pools;
  }

  heard({ node, isUpgraded }: Pick<Route, "node" | "isUpgraded">): void {
    if (node !== undefined) this.#guardsPools.set(node.name, node.guardsPools === true);
    this.#isUpgraded ||= isUpgraded === true;
  }

  /** Makes the next `converge` have PgBouncer read its files again. */
  requestReload(): void {
    this.#isReloadRequested = true;
  }

  /**
   * Must be called at least once a second while paused, or the watchdog resumes PgBouncer. Calls must not overlap.
   * @param dialed the goal's primary, with the host that PgBouncer is to connect to
   */
  async converge(goal: PoolerGoal, dialed: ServerAddress | null): Promise<PoolerReport["state"]> {
    try {
      return await this.#converge(goal, dialed);
    } catch (error) {
      this.#console.close();
      throw error;
    }
  }

  /**
   * Ends all sessions, and leaves no target for a PgBouncer that is started again. A later `converge` restores it.
   * @param hasNewKey if true, a PgBouncer that has started with the new files is spared, because nothing may start it again
   */
  async close(hasNewKey = false): Promise<void> {
    const { primary, pid, users } = this.#paths;
    const wasOpen = !hasNewKey && writeIfChanged(primary, revokedIni);
    this.#watchdog.disarm();
    try {
      await this.#console.connect();
      if (hasNewKey && statSync(pid).mtimeMs >= statSync(users).mtimeMs) return;
      // Without a database, PgBouncer would tell its clients that their passwords are wrong.
      await this.#console.refuseClients();
      if (!wasOpen && (await this.#console.pools()).length === 0) return;
      await this.#console.shutDown();
      this.#log("stopped PgBouncer, because the proxy key was revoked");
    } finally {
      this.#console.close();
    }
  }

  async #converge(goal: PoolerGoal, dialed: ServerAddress | null): Promise<PoolerReport["state"]> {
    const { primary, isHolderAlive, isPlanned } = goal;
    if (!goal.paused && goal.rules && updateIfThere(this.#paths.hba, poolerHba(goal.rules))) this.#mustReload = true;
    // PostgreSQL applies its rules only to new connections, and the pools would go on lending the old ones to new clients.
    if (goal.revocations !== undefined && goal.revocations !== this.#revocations) {
      this.#revocations = goal.revocations;
      this.#mustReload = true;
    }
    if (this.#renewals.poll() || this.#isReloadRequested) this.#mustReload = true;
    this.#isReloadRequested = false;
    if (!goal.isConfirmed) this.#mayRememberFence = true;
    // An earlier controller may have refused the clients.
    this.#hasRefused ||= this.#target === this.#refusalIni;
    // The file comes first, so that a PgBouncer that is down starts with the right target.
    const hasMoved = primary !== null && dialed !== null && this.#pointAt(primary, dialed);
    const isDown = await this.#isTargetDown(goal, hasMoved);
    const refuses = goal.refusal !== undefined && (goal.paused || isDown);
    if (refuses && writeIfChanged(this.#paths.primary, this.#refusalIni)) this.#mustReload = true;
    this.#hasRefused ||= refuses;
    const givesUp = refuses && (await this.#isBusyOnLostServer());
    this.#mustReload ||= givesUp;
    const paused = (goal.paused || isDown) && !refuses;
    if (!this.#console.isConnected || (this.#state !== "serving" && !this.#watchdog.isArmed)) this.#state = "unknown";
    if (this.#state === "pausing" && !paused && !hasMoved) {
      await this.#console.restorePoolSize();
      return this.#noteServing(primary);
    }
    if (this.#state === "serving" && !paused && !hasMoved && !this.#mustReload) {
      await this.#waitingClients.check(performance.now());
      const isQuiet = this.pools.every((pool) => Number(pool.sv_login) === 0);
      if (this.#mayRememberFence && goal.isConfirmed && isQuiet) this.#mustReload = true;
      return "serving";
    }
    await this.#console.connect();
    if (this.#state === "unknown") {
      const [version, settings] = [await this.#console.version(), await this.#console.settings()];
      const pid = Number(readFileIfThere(this.#paths.pid));
      this.#running = { version, extraParameters: settings.track_extra_parameters ?? "", pid };
      this.#writeTarget(parsePrimaryIni(this.#target), this.#primary?.name);
      this.#renewals.watchLocalFiles(settings);
    }
    await this.#watchdog.arm();
    // RELOAD aborts logins as well, so it too happens under a pause.
    if (this.#state !== "paused") {
      if (isHolderAlive && !isPlanned && this.#state !== "unknown") {
        // While the lease has lapsed, logins wait in the fence. So do writes, which makes it harmless not to pause.
        if (!(await this.#prepareToPause())) return "serving";
      } else if ((primary !== null || isHolderAlive) && !hasMoved && !isDown) {
        // In the other cases the primary is lost, and logins to it would never finish.
        await this.#console.finishLogins(loginWaitMs);
      }
      this.#pausedAtMs = performance.now();
      await this.#console.pause();
      this.#state = "paused";
      if (paused) this.#log(isDown ? "paused, because the server does not accept connections" : "paused");
    }
    if (paused) return (await this.#console.isDrained()) ? "drained" : "serving";
    // After a restart or a reload, PgBouncer may already have busy connections to the new primary, and cannot spare them.
    if (givesUp || (this.#mustLetGo && this.#primary !== null && !(await this.#console.isPointedAt(this.#primary)))) {
      // A dead or frozen host never closes these connections, and they count against the size of their pools.
      const count = await this.#console.closeBusyServers(this.#pausedAtMs);
      if (count > 0)
        this.#log(`closed ${count} busy ${count === 1 ? "connection" : "connections"} to the former primary`);
    }
    this.#mustLetGo = false;
    await this.#console.resume();
    this.#mustReload = false;
    if (this.#hasRefused && !refuses) void this.#console.retryLogins();
    this.#hasRefused = refuses;
    this.#mayRememberFence = !goal.isConfirmed;
    return this.#noteServing(primary);
  }

  /** Returns true if the target has moved. A host name that gives way to its own address only takes a reload. */
  #pointAt(primary: ServerAddress, dialed: ServerAddress): boolean {
    const before = parsePrimaryIni(this.#target);
    const hosts = [primary.host, dialed.host];
    this.#writeTarget(dialed, primary.name);
    const hasMoved = before?.port !== primary.port || !hosts.includes(before.host);
    // A primary that has only changed its address is still working on its transactions.
    if (hasMoved && primary.name !== this.#primary?.name) this.#mustLetGo = true;
    this.#primary = { ...primary, hosts };
    return hasMoved;
  }

  /**
   * Writes primary.ini and version.ini. PgBouncer may read them at any time, so its own reset is on unless the connect_query
   * requires the library's. A null `server` leaves primary.ini as it is.
   */
  #writeTarget(server: Omit<ServerAddress, "name"> | null, node = ""): void {
    const { primary, version } = this.#paths;
    const running = this.#running;
    const isGuarded = server !== null && this.#guardsPools.get(node) === true;
    const before = readFileIfThere(version) ?? "";
    const servesEarlierLibrary = this.#guardsPools.get(node) === false;
    const lacksReports =
      running !== null && needsReports(running) && (servesEarlierLibrary || parseUnreportedPid(before) === running.pid);
    const unreportedPid = lacksReports ? running.pid : 0;
    const { connectQuery, resetsAlways } = sessionPolicy(readIni(this.#directory), running, isGuarded && !lacksReports);
    const after = running
      ? versionIni(running.version, before, { resetsAlways, tracksMore: isGuarded && this.#isUpgraded, unreportedPid })
      : withOwnReset(before);
    if (resetsAlways && updateIfThere(version, after)) this.#mustReload = true;
    if (server !== null && writeIfChanged(primary, primaryIni(server, connectQuery))) this.#mustReload = true;
    if (!resetsAlways && updateIfThere(version, after)) this.#mustReload = true;
  }

  /** A silent server may be merely slow, and a pause would abort the logins that wait for it. */
  async #isTargetDown({ paused, isConfirmed, refusal }: PoolerGoal, hasMoved: boolean): Promise<boolean> {
    if (this.#target === noPrimaryIni || this.#target === this.#refusalIni) return true;
    const target = paused || isConfirmed || hasMoved ? null : parsePrimaryIni(this.#target);
    this.#pinger = target && (this.#pinger ?? new Pinger(target));
    const result = await this.#pinger?.poll(
      this.pools.some(hasNoServer),
      this.pools.find(serverCount) ?? this.pools[0],
    );
    return result === "down" || (result === "silent" && refusal !== undefined);
  }

  /** The clients of such connections would hang, and so would those that wait for a place in their pools. */
  async #isBusyOnLostServer(): Promise<boolean> {
    const servers = this.#console.isConnected ? await this.#console.busyServers() : [];
    return servers.some(({ ip, port }) => this.#isGone(ip, port));
  }

  /** Returns false while a server login is running. */
  async #prepareToPause(): Promise<boolean> {
    if (this.#state === "pausing") return this.#console.finishLogins(0);
    this.#state = "pausing";
    if (await this.#console.finishLogins(shortLoginWaitMs)) return true;
    this.#log("postponed the pause, because a login is waiting for the primary");
    return false;
  }

  #noteServing(primary: ServerAddress | null): "serving" {
    this.#watchdog.disarm();
    this.#waitingClients.forget();
    this.#state = "serving";
    if (this.#hasRefused) this.#log("resumed, so that the clients get their error");
    else this.#log(primary === null ? "serving, but no primary is known" : `serving node "${primary.name}"`);
    return "serving";
  }
}

/** Returns true if the file changed. A directory whose migration has failed may lack hba.conf. */
function updateIfThere(file: string, text: string): boolean {
  if ((readFileIfThere(file) ?? text) === text) return false;
  replaceFileDurably(file, text);
  return true;
}
