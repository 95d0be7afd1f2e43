/** Brings one HAProxy to the wanted state from any state, including one left by a controller that was killed. */
import { waitUntil } from "../../../../cli/client/wait-until.js";
import { type BusyStandby, shortSessions } from "../../state/keeping-up.js";
import {
  awaitsRules,
  cancelBackend,
  connectAttemptMs,
  type Listener,
  listeners,
  type Routing,
  saveConfig,
  saveVerdicts,
} from "../directory/haproxy-files.js";
import { readPendingChanges } from "../directory/pending-changes.js";
import { readProxySettings } from "../directory/settings.js";
import { type IsGone, tryConnect } from "../nodes/lost-servers.js";
import { runsReplacedProgram } from "../processes/replaced.js";
import { HaproxyConsole } from "./console.js";
import { departedClients } from "./departed-clients.js";

export interface HaproxyGoal {
  /** The listeners whose new sessions must wait. */
  readonly held: readonly Listener[];
  /** Null until a primary is known. HAProxy then keeps the servers that it has, unless the primary address is held. */
  readonly routing: Routing | null;
  /** True if the sessions that would wait get an error instead. */
  readonly refuses: boolean;
  /** The nodes that the read address's sessions must leave. */
  readonly stale?: readonly string[];
  /** Those that only its short sessions must leave. */
  readonly busy?: readonly BusyStandby[];
}

type RoutedGoal = HaproxyGoal & { readonly routing: Routing };

/** How soon a restarted HAProxy is noticed. */
const verifyMs = 1000;
const reloadTimeoutMs = 3000;
const reloadRetryMs = 10_000;
/** The time that connecting clients get to move to the new primary. Closing their sessions would leave them hanging. */
const closeDelayMs = connectAttemptMs + 300;
/** A session that was just beginning to wait is missed the first time. */
const wakeAgainMs = [30, 100];

export class Haproxy {
  readonly #directory: string;
  readonly #console: HaproxyConsole;
  readonly #log: (text: string) => void;
  readonly #isGone: IsGone;
  /** The worker and the goal of the last complete pass. */
  #applied = { pid: 0, goal: "", atMs: 0 };
  /** What this worker has been sent on each subject, as JSON. */
  readonly #sent = new Map<string, string>();
  #lastPass = Promise.resolve();
  #targets = "";
  /** When each listener's obsolete sessions end. Only a further change of its own targets postpones that. */
  readonly #closing = new Map<Listener, { readonly targets: string; readonly atMs: number }>();
  #reloadAfterMs = 0;
  #endLostAtMs = 0;
  #dismissAtMs = 0;
  #endShortAtMs = 0;

  constructor(directory: string, log: (text: string) => void, isGone: IsGone) {
    this.#directory = directory;
    this.#console = new HaproxyConsole(directory);
    this.#log = log;
    this.#isGone = isGone;
  }

  /** Calls must not overlap. */
  async converge({ busy = [], ...goal }: HaproxyGoal): Promise<void> {
    const wanted = JSON.stringify(goal);
    const verifyAtMs = Math.min(this.#applied.atMs + verifyMs, ...[...this.#closing.values()].map(({ atMs }) => atMs));
    const isDue = performance.now() >= verifyAtMs || this.#isLeavingPrimary(goal);
    const { routing } = goal;
    if (wanted !== this.#applied.goal || isDue)
      this.#lastPass =
        routing === null ? this.#passWithoutRouting(goal, wanted) : this.#pass({ ...goal, routing }, wanted);
    // A failure stands until a later pass succeeds.
    await this.#lastPass;
    // The next pass reports an HAProxy that has stopped answering.
    if (performance.now() >= this.#dismissAtMs) this.#dismissDepartedClients().catch(() => {});
    if (busy.length > 0 && performance.now() >= this.#endShortAtMs) this.#endShortSessions(busy).catch(() => {});
    if (goal.refuses && performance.now() >= this.#endLostAtMs) await this.#endSessionsOnLostServers();
  }

  /** HAProxy supplies the addresses, because a controller that has started during the outage may know no primary. */
  async #endSessionsOnLostServers(): Promise<void> {
    this.#endLostAtMs = performance.now() + verifyMs;
    for (const listener of listeners)
      for (const [name, { ip, port }] of await this.#console.servers(listener)) {
        if (!this.#isGone(ip, port)) continue;
        if (await this.#console.endEstablishedSessions(listener, name))
          this.#log(`ended the ${listener} sessions on node ${name}, because it does not answer`);
      }
  }

  /** Runs beside the passes, so that it never delays a change of the primary. */
  async #dismissDepartedClients(): Promise<void> {
    this.#dismissAtMs = Number.POSITIVE_INFINITY;
    try {
      const settings = (await this.#console.hasWaitingAttempts()) ? readProxySettings(this.#directory) : null;
      if (settings !== null)
        await this.#console.dismiss(await departedClients([settings.primaryPort, settings.readPort]));
    } finally {
      this.#dismissAtMs = performance.now() + verifyMs;
    }
  }

  /** Also runs beside the passes. */
  async #endShortSessions(standbys: readonly BusyStandby[]): Promise<void> {
    this.#endShortAtMs = Number.POSITIVE_INFINITY;
    try {
      for (const standby of standbys) {
        const sessions = shortSessions(standby, await this.#console.establishedSessions("read", standby.name));
        for (const session of sessions) await session.end();
        if (sessions.length > 0)
          this.#log(
            `ended the read sessions without a long transaction on node ${standby.name}, because it has fallen behind`,
          );
      }
    } finally {
      this.#endShortAtMs = performance.now() + verifyMs;
    }
  }

  async #passWithoutRouting({ held, refuses }: HaproxyGoal, wanted: string): Promise<void> {
    // Even if this fails halfway, the next pass with routing must send everything.
    this.#applied = { pid: 0, goal: "", atMs: 0 };
    // The target that an earlier controller has left may return as a standby. That does not matter to the read address.
    if (held.includes("primary")) await this.#console.setTargets("primary", [], []);
    for (const listener of listeners) await this.#console.setRefusing(listener, refuses);
    this.#applied = { pid: 0, goal: wanted, atMs: performance.now() };
  }

  async #pass(goal: RoutedGoal, wanted: string): Promise<void> {
    let worker: Awaited<ReturnType<HaproxyConsole["worker"]>>;
    let revision: string | null;
    try {
      worker = await this.#console.worker();
      if (worker.pid !== this.#applied.pid || wanted !== this.#applied.goal) await this.#apply(goal, worker.pid);
      this.#applied = { pid: worker.pid, goal: wanted, atMs: performance.now() };
      await this.#closeObsoleteSessions(goal);
      await this.#console.confirmTargets();
    } finally {
      // This comes last, so that a full or slow disk does not keep clients from a new primary.
      saveVerdicts(this.#directory, goal.routing.verdicts);
      revision = saveConfig(this.#directory);
    }
    // `proxy setup` restarts HAProxy for new listeners. HAProxy would lose that SIGTERM in the middle of a reload.
    const isOutdated = revision !== null && worker.revision !== revision;
    if (isOutdated && readPendingChanges(this.#directory).haproxy !== "restart")
      await this.#reload(goal, worker.pid, "its configuration has changed");
    else if (runsReplacedProgram(worker.pid))
      await this.#reload(goal, worker.pid, "its program or one of its libraries was replaced");
  }

  async #apply({ held, routing, refuses }: RoutedGoal, pid: number): Promise<void> {
    if (pid !== this.#applied.pid) this.#sent.clear();
    // After a failure halfway, the former goal is no longer in force either.
    this.#applied = { pid: 0, goal: "", atMs: 0 };
    const setTargets = (backend: string, targets: readonly string[]) =>
      this.#sendIfNew(backend, [routing.servers, targets], () =>
        this.#console.setTargets(backend, routing.servers, targets),
      );
    for (const listener of listeners) {
      const verdicts = routing.verdicts[listener];
      if (verdicts !== null)
        await this.#sendIfNew(`${listener} verdicts`, verdicts, () => this.#console.setVerdicts(listener, verdicts));
      // Sessions that began to wait before the rules arrived have not passed them.
      const admitsAny = verdicts?.some(({ kind }) => kind === "admitted") ?? !awaitsRules(this.#directory, listener);
      const targets = held.includes(listener) || !admitsAny ? [] : routing.targets[listener];
      await setTargets(listener, targets);
      if (listener === "primary" && targets.length > 0) await this.#wakeWaitingSessions();
      if (this.#closing.get(listener)?.targets !== targets.join())
        this.#closing.set(listener, { targets: targets.join(), atMs: performance.now() + closeDelayMs });
    }
    // No client waits for these.
    for (const listener of listeners) {
      await setTargets(cancelBackend(listener), routing.targets[listener]);
      await this.#sendIfNew(`${listener} refusal`, refuses, () => this.#console.setRefusing(listener, refuses));
    }
    const describe = (one: Listener) =>
      held.includes(one)
        ? `new sessions ${refuses ? "are refused" : "wait"}`
        : routing.targets[one].join(", ") || "closed";
    const targets = listeners.map((one) => `${one} address: ${describe(one)}`).join("; ");
    if (targets !== this.#targets) this.#log(targets);
    this.#targets = targets;
  }

  /** Each command takes a connection to the console, and the pass that names a new primary may be next in line. */
  async #sendIfNew(subject: string, value: unknown, send: () => Promise<void>): Promise<void> {
    const text = JSON.stringify(value);
    if (this.#sent.get(subject) === text) return;
    await send();
    this.#sent.set(subject, text);
  }

  async #wakeWaitingSessions(): Promise<void> {
    await this.#console.wakeWaitingSessions();
    // The next pass reports an HAProxy that has stopped answering.
    for (const ms of wakeAgainMs) setTimeout(() => this.#console.wakeWaitingSessions().catch(() => {}), ms).unref();
  }

  /** True if new sessions go to a primary, while a former one may still have sessions. */
  #isLeavingPrimary({ held }: HaproxyGoal): boolean {
    return this.#closing.has("primary") && !held.includes("primary");
  }

  async #closeObsoleteSessions(goal: RoutedGoal): Promise<void> {
    const { routing, stale = [] } = goal;
    // The clients of a lost host notice nothing until their sessions end, so wait only while another client needs that.
    const needsNoDelay =
      this.#isLeavingPrimary(goal) && (await this.#console.isReadyToClose("primary", routing.targets.primary));
    await this.#closeIfDue("primary", routing.targets.primary, needsNoDelay);
    const kept = routing.servers.map(({ name }) => name).filter((name) => !stale.includes(name));
    if (!(await this.#closeIfDue("read", kept))) return;
    for (const name of stale)
      this.#log(`ended the read sessions on node ${name}, because it has fallen behind, hangs or cannot be reached`);
  }

  /** Returns false if the time has not come. */
  async #closeIfDue(listener: Listener, kept: readonly string[], needsNoDelay = false): Promise<boolean> {
    const closing = this.#closing.get(listener);
    const isDue = closing !== undefined && performance.now() >= closing.atMs;
    if (closing === undefined || !(isDue || needsNoDelay)) return false;
    const hadSessions = await this.#console.closeSessions(listener, kept, isDue);
    // HAProxy does not confirm that a session has ended, so look again.
    if (!hadSessions) this.#closing.delete(listener);
    else if (isDue) this.#closing.set(listener, { ...closing, atMs: performance.now() + verifyMs });
    return true;
  }

  /** A former worker can neither redirect nor end a session that is still connecting, so reload only while none has to wait. */
  async #reload(goal: RoutedGoal, pid: number, reason: string): Promise<void> {
    const { servers, targets } = goal.routing;
    const used = servers.filter(({ name }) => listeners.some((listener) => targets[listener].includes(name)));
    if (goal.held.length > 0 || used.length === 0) return;
    const errors = await Promise.all(used.map(({ ip, port }) => tryConnect(ip ?? "", port, connectAttemptMs)));
    if (errors.some((error) => error !== null)) return;
    if (performance.now() >= this.#reloadAfterMs) {
      // They lack the access rules, or have only just been released. `closeSessions` would end them in a former worker.
      if (await this.#console.hasWaitingSessions()) return;
      await this.#console.reload();
      const wait = await waitUntil(reloadTimeoutMs, 10, async () => (await this.#console.worker()).pid !== pid);
      if (wait.kind === "met") {
        this.#log(`reloaded HAProxy, because ${reason}`);
        return this.#apply(goal, (await this.#console.worker()).pid);
      }
      this.#reloadAfterMs = performance.now() + reloadRetryMs;
    }
    throw new Error(`${reason}, and it could not be reloaded`);
  }
}
