/** Schedules this node's readiness checks and holds their latest results. All I/O is injected. */

import type { Gossip } from "../../control/peers/gossip.js";
import type { Member } from "../../control/state/member.js";
import {
  bySeverity,
  type CheckName,
  describeFinding,
  evidenceIn,
  type Finding,
  factsOf,
  isProblem,
  skipped,
  unchecked,
} from "../../control/values/findings.js";
import type { Millis, NodeId } from "../../raft/types.js";
import type { ReadinessProbes, UpstreamCheck } from "../environment.js";
import type { Logger } from "../runtime/logger.js";

export interface ReadinessOptions {
  /** Null on a node without a server. */
  readonly probes: ReadinessProbes | null;
  /** Findings that need no I/O. */
  readonly observed: (hasPriorityTag: boolean) => readonly Finding[];
  /** True if a monitor behind `observed` is failing, so that a fact may be missing. */
  readonly areFactsStale?: () => boolean;
  /** The other data nodes whose servers are running. */
  readonly peers: () => ReadonlyArray<{ readonly member: Member; readonly hbaRevision: number }>;
  /** Null outside a standby cluster. */
  readonly upstream?: () => UpstreamCheck | null;
  /** True during a failover or switchover. */
  readonly transition: () => boolean;
  /** True while a promoted node has written its marker, and waits for standbys in order to open. */
  readonly awaitsStandbys: () => boolean;
  /** True once the local server is stopping; a rejoin may be rewriting its files. */
  readonly serverStopped: () => boolean;
  readonly now: () => Millis;
  readonly log: Pick<Logger, "info" | "warning">;
}

const localEveryMs = 30_000;
/** Covers what is not compared for changes: locales, binaries, and files included by pg_hba.conf. */
const reparseEveryMs = 3_600_000;
const cloneCheckEveryMs = 600_000;
/** This check walks the whole data directory, which can wait until a server that has just started has warmed up. */
const firstCloneCheckMs = 20_000;
/** Each login may be written to the peer's log. */
const loginEveryMs = 300_000;
/** The first retry after a finding comes early, because the cause is often temporary. */
const firstRetryMs = 10_000;
const retryEveryMs = 60_000;
/** Leaves the first moments after a start or a failover to reconnecting clients and standbys. */
const settleMs = 3000;
/** A failover that has lasted this long is stuck, and the checks may show why. */
const stuckMs = 30_000;
const freshTimeoutMs = 6000;
/** Shorter than the timeout of a request between agents. */
const requestTimeoutMs = 8000;
/** Findings travel with every gossip message. */
const maxGossipFindings = 12;
const maxTextLength = 1000;

/** One recurring check. It never runs twice at once, however many requests arrive. */
class Task {
  findings: readonly Finding[] = [];
  hasRun = false;
  dueMs = 0;
  #running: Promise<void> | null = null;
  #next: Promise<void> | null = null;

  constructor(
    readonly name: CheckName,
    readonly everyMs: Millis,
    readonly now: () => Millis,
    readonly check: () => Promise<readonly Finding[]>,
  ) {}

  get isRunning(): boolean {
    return this.#running !== null;
  }

  /** Resolves at the end of a run that began after this call. */
  run(): Promise<void> {
    if (this.#running === null) {
      this.#running = this.#execute();
      return this.#running;
    }
    this.#next ??= this.#running.then(() => {
      this.#next = null;
      return this.run();
    });
    return this.#next;
  }

  async #execute(): Promise<void> {
    const retryMs = this.findings.length === 0 ? firstRetryMs : retryEveryMs;
    this.dueMs = this.now() + this.everyMs;
    this.findings = await this.check().catch((error: unknown) => [skipped(this.name, error)]);
    if (this.findings.length > 0) this.dueMs = Math.min(this.dueMs, this.now() + retryMs);
    this.hasRun = true;
    this.#running = null;
  }
}

export class ReadinessMonitor {
  readonly #options: ReadinessOptions;
  readonly #local: Task;
  readonly #cloning: Task;
  #logins = new Map<NodeId, { readonly task: Task; readonly dsn: string; readonly hbaRevision: number }>();
  #upstream: Task[] = [];
  /** Requests waiting for fresh results, with their deadlines. */
  readonly #waiting = new Map<() => void, Millis>();
  #current: Pick<Gossip, "readiness" | "facts"> = {};
  #logged: ReadonlySet<string> = new Set();
  #busyAtMs: Millis;
  #reparseAtMs = 0;
  #wasReloaded = true;
  #loadedHba: string | null | undefined;
  #hbaRevision = 0;
  #hasPriorityTag = true;
  #steadyAtMs: Millis;

  constructor(options: ReadinessOptions) {
    this.#options = options;
    this.#busyAtMs = options.now();
    this.#steadyAtMs = options.now();
    this.#local = new Task("restart", localEveryMs, options.now, () => this.#checkLocal());
    this.#cloning = new Task("copy", cloneCheckEveryMs, options.now, async () => options.probes?.copy() ?? []);
    this.#cloning.dueMs = options.now() + firstCloneCheckMs;
  }

  get probes(): ReadinessProbes | null {
    return this.#options.probes;
  }

  /** All facts and some of the findings, for gossip. Empty until the first check has finished. */
  get current(): Pick<Gossip, "readiness" | "facts"> {
    return this.#current;
  }

  /** Call about once a second. Starts at most one check. */
  tick(): void {
    const nowMs = this.#options.now();
    for (const [giveUp, deadlineMs] of this.#waiting) if (nowMs >= deadlineMs) giveUp();
    this.#publish();
    // Make the first check in the midst of a failover if that waits for standbys, whose re-clone needs every node's facts.
    const { awaitsStandbys, serverStopped } = this.#options;
    if (!this.#local.hasRun && !this.#local.isRunning && awaitsStandbys() && !serverStopped()) void this.#local.run();
    if (this.#busy() !== null) this.#busyAtMs = nowMs;
    if (nowMs - this.#busyAtMs < settleMs) return;
    const idleGroups = [[this.#local, this.#cloning], this.#loginTasks(), this.#upstream].filter(
      (group) => !group.some((task) => task.isRunning),
    );
    const due = idleGroups.flat().find(({ dueMs }) => dueMs <= nowMs);
    void due?.run().then(() => this.#publish());
  }

  /** The server has been told to reload its configuration. */
  reloaded(): void {
    this.#wasReloaded = true;
    for (const task of this.#tasks()) if (task === this.#local || task.findings.length > 0) task.dueMs = 0;
  }

  /**
   * Runs the checks now. One that cannot run or finish in time is reported with level "unknown".
   * @param loginsTo limits the run to the local checks and the logins to these members
   * @param startedAtMs when the request arrived, if other checks have come first
   */
  async check(loginsTo?: readonly NodeId[], startedAtMs: Millis = this.#options.now()): Promise<Finding[]> {
    const { now, observed } = this.#options;
    const cause = this.#busy();
    if (cause !== null) return [unchecked(cause)];
    this.#trackPeers();
    this.#reparseAtMs = 0;
    const files = loginsTo === undefined ? [this.#local, this.#cloning] : [this.#local];
    const logins = [...this.#loginTasks(loginsTo), ...(loginsTo === undefined ? this.#upstream : [])];
    const finished = new Set<Task>();
    const runInTurn = async (tasks: readonly Task[]) => {
      for (const task of tasks) await task.run().then(() => finished.add(task));
    };
    await new Promise<void>((resolve) => {
      const done = () => {
        this.#waiting.delete(done);
        resolve();
      };
      this.#waiting.set(done, Math.min(now() + freshTimeoutMs, startedAtMs + requestTimeoutMs));
      void Promise.all([files, ...logins.map((task) => [task])].map(runInTurn)).then(done);
    });
    this.#publish();
    const results = [...files, ...logins].flatMap((task) => [
      ...task.findings,
      ...(finished.has(task) ? [] : [skipped(task.name, "timed out")]),
    ]);
    return [...results, ...observed(this.#hasPriorityTag)].sort(bySeverity);
  }

  /** Returns why no check should start now, or null. */
  #busy(): string | null {
    const { serverStopped, transition, now } = this.#options;
    if (serverStopped()) return "the server is not running";
    if (transition()) return now() - this.#steadyAtMs < stuckMs ? "a failover or switchover is in progress" : null;
    this.#steadyAtMs = now();
    return null;
  }

  async #checkLocal(): Promise<readonly Finding[]> {
    const { probes, now } = this.#options;
    if (probes === null) return [];
    const wasReloaded = this.#wasReloaded;
    const reparse = wasReloaded || now() >= this.#reparseAtMs;
    this.#wasReloaded = false;
    if (reparse) this.#reparseAtMs = now() + reparseEveryMs;
    const { findings, hbaText, hasPriorityTag } = await probes.local(reparse);
    this.#hasPriorityTag = hasPriorityTag;
    if (wasReloaded && hbaText !== this.#loadedHba) {
      this.#hbaRevision += 1;
      this.#loadedHba = hbaText;
    }
    return findings;
  }

  #loginTasks(only?: readonly NodeId[]): Task[] {
    return [...this.#logins].flatMap(([id, { task }]) => (only === undefined || only.includes(id) ? [task] : []));
  }

  #tasks(): Task[] {
    return [this.#local, this.#cloning, ...this.#loginTasks(), ...this.#upstream];
  }

  /** Forgets the result for a peer that stopped or moved, so that it is checked again when it is back. */
  #trackPeers(): void {
    const { probes, peers, upstream, now } = this.#options;
    if (probes === null) return;
    if (!upstream?.()) this.#upstream = [];
    else if (this.#upstream.length === 0) {
      const task = new Task("upstream", loginEveryMs, now, async () => {
        const request = upstream();
        return (request && probes.upstream?.(request)) ?? [];
      });
      task.dueMs = now() + firstCloneCheckMs;
      this.#upstream = [task];
    }
    this.#logins = new Map(
      peers().map(({ member, hbaRevision }) => {
        const known = this.#logins.get(member.id);
        const task =
          known?.dsn === member.dsn ? known.task : new Task("login", loginEveryMs, now, () => probes.login(member));
        // A peer that has just started is about to announce its first revision, which would repeat the logins.
        if (known?.hbaRevision !== hbaRevision) task.dueMs = hbaRevision === 0 ? now() + firstRetryMs : 0;
        return [member.id, { task, dsn: member.dsn, hbaRevision }];
      }),
    );
  }

  #publish(): void {
    this.#trackPeers();
    if (!this.#local.hasRun) return;
    const probed = this.#tasks().flatMap((task) => task.findings);
    const all = [...probed, ...this.#options.observed(this.#hasPriorityTag)].sort(bySeverity);
    // The evidence explains a decision to people.
    const selected = [...new Set([...evidenceIn(all), ...all])].slice(0, maxGossipFindings);
    const findings = all
      .filter((finding) => selected.includes(finding))
      .map(({ facts: _, ...finding }) => ({
        ...finding,
        problem: finding.problem.slice(0, maxTextLength),
        fix: finding.fix.slice(0, maxTextLength),
      }));
    const facts = { ...factsOf(all), ...(this.#options.areFactsStale?.() && { areStale: true as const }) };
    this.#current = { readiness: { findings, hbaRevision: this.#hbaRevision }, facts };
    this.#logChanges(probed.filter(isProblem));
  }

  #logChanges(problems: readonly Finding[]): void {
    const { log } = this.#options;
    const lines = new Set(problems.map((finding) => `this node ${describeFinding(finding)}. ${finding.fix}`));
    for (const line of lines) if (!this.#logged.has(line)) log.warning(line);
    if (lines.size === 0 && this.#logged.size > 0) log.info("the readiness checks no longer report a problem");
    this.#logged = lines;
  }
}
