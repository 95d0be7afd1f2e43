/** Keeps this node able to use the repository, and the repository informed about the cluster. Idle unless backups are set up. */

import { hintOf } from "../../../agent/errors.js";
import { waitUntil } from "../../../agent/runtime/clock.js";
import { describeError } from "../../../control/errors.js";
import type { Gossip } from "../../../control/peers/gossip.js";
import { reportedDamage } from "../../../control/retention/archive-gaps.js";
import { nextPauseMs } from "../../../control/values/backoff.js";
import { type Finding, warning } from "../../../control/values/findings.js";
import type { Token } from "../../../control/values/token.js";
import { formatToken, tokensEqual } from "../../../control/values/token.js";
import { scheduleOf } from "../state/policy.js";
import type { BackupState, Range } from "../state/record.js";
import { branchOf, isHeldByOperation } from "../state/schedule.js";
import { isOwnCommand } from "../state/shell-commands.js";
import type { BackupAccess } from "./access.js";
import { BackupJobs, type JobContext } from "./jobs.js";

export interface KeeperContext extends Omit<JobContext, "ownToken"> {
  readonly backupAccess: BackupAccess | undefined;
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly lease: { readonly token: Token | null; readonly open: boolean };
}

const pollIntervalMs = 10_000;
const visitEveryMs = 3_600_000;
/** The minimum interval between visits for `doctor`. Each lists the archive, and a script may repeat `doctor`. */
const recheckAfterMs = 10_000;
/** After a longer visit, `doctor` causes no other until `slowRestFactor` times as long has passed. */
const slowVisitMs = 20_000;
const slowRestFactor = 20;
/** How long `doctor` waits for a visit. The node's other checks need the rest of its time limit. */
const recheckWaitMs = 4000;
const backoff = { firstMs: 2000, longestMs: 60_000 };

export class BackupKeeper {
  readonly #context: KeeperContext;
  #jobs: BackupJobs | null = null;
  #installedVersion = -1;
  #archiver: Awaited<ReturnType<BackupAccess["archiver"]>> | null = null;
  #nextPollAtMs = 0;
  #isChecking = false;
  /** What the repository was last told, or checked for. */
  #visitedFor = "";
  #visitAtMs = 0;
  /** Until then, the last visit that succeeded is recent enough for `doctor`. */
  #recentUntilMs = Number.NEGATIVE_INFINITY;
  #pauseMs: number | null = null;
  #visit: { readonly token: Token | null; readonly version: number; readonly stop: AbortController } | null = null;
  /** True while a visit is only searching for gaps, which can take minutes on a distant repository. */
  #isSearching = false;
  #isExpiryDue = false;
  #problem: Finding | null = null;
  /** From the last visit that succeeded. */
  #found: Finding[] = [];

  constructor(context: KeeperContext) {
    this.#context = context;
  }

  get findings(): Finding[] {
    if (!this.#context.state().backups?.repository) return [];
    const findings = this.#problem === null ? this.#found : [this.#problem, ...this.#found];
    if (this.#archiver === null || isOwnCommand(this.#archiver.command)) return findings;
    const fix = 'Run "pg_replica restart --rolling --pending", or else "pg_replica backup setup" again.';
    return [...findings, warning("backup", "archive_command", "the server does not archive to the repository", fix)];
  }

  /** False once backups are disabled and this node has removed their settings. */
  get isActive(): boolean {
    const { backups } = this.#context.state();
    if (backups === undefined || this.#context.backupAccess === undefined) return false;
    return backups.repository !== null || backups.version !== this.#installedVersion;
  }

  gossip(): Gossip["backup"] {
    const [archivedAtMs, percent] = [this.#archiver?.archivedAtMs, this.#jobs?.percent];
    if (!this.#context.state().backups?.repository) return undefined;
    return { ...(archivedAtMs && this.#ownToken() && { archivedAtMs }), ...(percent !== undefined && { percent }) };
  }

  /** Reads the repository now. If that takes longer than `doctor` can wait, its next run has the result. */
  async check(): Promise<void> {
    const { clock } = this.#context;
    const isRecent = this.#problem === null && clock.now() < this.#recentUntilMs;
    if (this.#visit === null && !isRecent) {
      this.#visitAtMs = 0;
      this.poll();
    }
    const visit = this.#visit;
    if (visit !== null) await waitUntil(clock, () => this.#visit !== visit, recheckWaitMs);
  }

  /** Call this every second and after each applied entry. */
  poll(): void {
    const { state, backupAccess: access, readBarrier, isServerUp, clock } = this.#context;
    const { backups, phase } = state();
    if (backups === undefined || access === undefined) return;
    this.#jobs?.stopIfObsolete();
    const token = this.#ownToken();
    if (this.#visit?.token && !tokensEqual(this.#visit.token, token)) this.#visit.stop.abort();
    // Abort a visit with outdated settings, so that the new ones do not wait for a repository that hangs.
    if (this.#visit?.version !== backups.version) this.#visit?.stop.abort();
    // Do nothing while a restarted agent replays old entries, or while a failover needs the machine.
    if (!readBarrier.caughtUp || !isServerUp() || phase.kind !== "steady") return;
    if (backups.repository === null && backups.version === this.#installedVersion) return;
    if (!this.#isChecking && clock.now() >= this.#nextPollAtMs) void this.#checkArchiver(access);
    const reason = this.#reasonToVisit(backups, token);
    if (this.#visit === null && (reason !== this.#visitedFor || clock.now() >= this.#visitAtMs)) {
      void this.#visitRepository(access, backups, token, reason);
    }
    // A backup needs this version's stanza, and its timeline must be on record. The schedule also needs to know of
    // gaps, so it waits for the whole visit.
    const isRecorded = this.#isSearching && backups.job !== undefined && !this.#visit?.stop.signal.aborted;
    if ((this.#visit !== null && !isRecorded) || backups.version !== this.#installedVersion || this.#archiver === null)
      return;
    this.#jobs ??= new BackupJobs({ ...this.#context, ownToken: () => this.#ownToken() }, access, () => {
      // Also after an incremental backup, because retention by days does not end in step with the full backups.
      this.#isExpiryDue = true;
      this.#visitAtMs = 0;
    });
    this.#jobs.poll(isOwnCommand(this.#archiver.command));
  }

  /**
   * Stops any backup or expiry when `poll` is no longer called. Nothing else would stop them if this node were
   * replaced.
   */
  suspend(): void {
    this.#jobs?.stop();
    this.#visit?.stop.abort();
  }

  #ownToken(): Token | null {
    const { lease, state, isServerUp } = this.#context;
    const { current, phase } = state();
    return lease.open && phase.kind === "steady" && tokensEqual(lease.token, current) && isServerUp() ? current : null;
  }

  async #checkArchiver(access: BackupAccess): Promise<void> {
    const { backups } = this.#context.state();
    this.#isChecking = true;
    // Rewrite the settings file, without which archiving fails. If that fails, the next visit reports why.
    // A visit must not delay this, because the file also depends on the free space.
    if (backups?.version === this.#installedVersion) await access.install(backups.repository).catch(() => undefined);
    this.#archiver = await access.archiver().catch(() => this.#archiver);
    const isReady = isOwnCommand(this.#archiver?.command ?? "");
    this.#nextPollAtMs = this.#context.clock.now() + (isReady ? pollIntervalMs : backoff.firstMs);
    this.#isChecking = false;
  }

  /**
   * Returns a key that changes whenever the repository needs another visit. It includes the last notice, which may
   * report a gap in the archive, and the last failure, which may have filled the repository.
   */
  #reasonToVisit({ version, failures }: BackupState, token: Token | null): string {
    const { config, history } = this.#context.state();
    if (token === null) return String(version);
    const notice = history.findLast(({ kind }) => kind === "notice");
    return [version, formatToken(token), config?.version, notice?.index, failures.at(-1)?.atMs].join(" ");
  }

  async #visitRepository(
    access: BackupAccess,
    backups: BackupState,
    token: Token | null,
    reason: string,
  ): Promise<void> {
    const { clock, log } = this.#context;
    const stop = new AbortController();
    this.#visit = { token, version: backups.version, stop };
    this.#visitedFor = reason;
    const startedAtMs = clock.now();
    this.#visitAtMs = startedAtMs + visitEveryMs;
    try {
      await access.install(backups.repository);
      this.#installedVersion = backups.version;
      if (backups.repository !== null)
        this.#found = await (token === null
          ? access.check(stop.signal)
          : this.#sync(access, backups, token, stop.signal));
      this.#problem = null;
      const tookMs = clock.now() - startedAtMs;
      this.#recentUntilMs = clock.now() + (tookMs > slowVisitMs ? slowRestFactor * tookMs : recheckAfterMs);
      this.#pauseMs = null;
      // The schedule runs only between visits, so it would starve if each took an hour.
      if (tookMs >= visitEveryMs) this.#visitAtMs = clock.now() + pollIntervalMs;
    } catch (error) {
      const problem = `cannot use the backup repository: ${describeError(error)}`;
      const isObsolete = stop.signal.aborted || (token !== null && !tokensEqual(token, this.#ownToken()));
      if (!isObsolete && problem !== this.#problem?.problem) log.warning(problem);
      const fix = hintOf(error) || "Check that this node reaches the repository.";
      if (!isObsolete) this.#problem = warning("backup", "repository", problem, fix);
      this.#pauseMs = nextPauseMs(backoff, this.#pauseMs);
      this.#visitAtMs = clock.now() + this.#pauseMs;
    }
    this.#visit = null;
    this.#isSearching = false;
    this.poll();
  }

  async #sync(access: BackupAccess, backups: BackupState, token: Token, signal: AbortSignal): Promise<Finding[]> {
    const { lastBackup, lastFull, lastVerification, failures, job } = backups;
    const { clock, submit } = this.#context;
    const state = this.#context.state();
    const { clusterId, config, history } = state;
    const opened = history.findLast((entry) => entry.kind === "opened" && tokensEqual(entry.token, token));
    const { keep, verifyMs } = scheduleOf(config?.document.backup);
    const isVerifying = Number.isFinite(verifyMs) || failures.some(({ kind }) => kind === "verify");
    // Also expire after a failure. A full repository accepts no further backup, so expiry cannot wait for one.
    const mayBeFull = this.#problem !== null || failures.some(({ kind }) => kind !== "verify");
    const isInUse =
      isHeldByOperation(state) || (job !== undefined && (job.kind === "verify" || this.#jobs?.isRunning === true));
    const expires = (this.#isExpiryDue || mayBeFull) && !isInUse;
    const request = {
      clusterId,
      branch: branchOf(state),
      startedAtMs: opened?.atMs ?? clock.wallMs(),
      document: config?.document ?? {},
      expires,
      damagedWal: reportedDamage(state),
      retention: {
        keep,
        isChosen: config?.document.backup?.keep !== undefined,
        accepted: lastFull?.label ?? null,
        verified: isVerifying ? (lastVerification?.label ?? null) : null,
      },
    };
    const record = (range: Range | null) =>
      submit({ type: "recordBackupRange", token, after: lastBackup?.label ?? "", range });
    const onRecorded = () => {
      // A backup that ends during the search makes an expiry due again.
      if (expires) this.#isExpiryDue = false;
      this.#isSearching = true;
    };
    const { range, findings } = await access
      .sync(request, signal, onRecorded)
      .catch(async (error: { code?: unknown }) => {
        // Clear the recorded range if the repository has answered, but lacks this cluster's backups.
        if (error.code === "bad-repository" && state.backups?.range) await record(null);
        throw error;
      });
    if (!(await record(range)).ok) this.#visitAtMs = clock.now() + backoff.firstMs;
    return findings;
  }
}
