/** Keeps this node able to use the repository, and the repository informed about the cluster. Idle unless backups are set up. */
import { type Finding, warning } from "../../control/api/findings.js";
import { isOwnCommand } from "../../control/backups/commands.js";
import { scheduleOf } from "../../control/backups/policy.js";
import type { BackupState, Range } from "../../control/backups/record.js";
import { branchOf, isHeldByOperation } from "../../control/backups/schedule.js";
import { describeError } from "../../control/errors.js";
import type { Gossip, Token } from "../../control/types.js";
import { formatToken, tokensEqual } from "../../control/values/token.js";
import { hintOf } from "../errors.js";
import type { BackupAccess } from "./access.js";
import { BackupJobs, type JobContext } from "./jobs.js";

export interface KeeperContext extends Omit<JobContext, "ownToken"> {
  readonly backupAccess: BackupAccess | undefined;
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly lease: { readonly token: Token | null; readonly open: boolean };
}

const lookEveryMs = 10_000;
const visitEveryMs = 3_600_000;
const firstRetryMs = 2000;
const longestRetryMs = 60_000;
/** For a visit that pgBackRest's own limits have not ended, as on a file server that hangs. */
const visitLimitMs = 1_800_000;

export class BackupKeeper {
  readonly #context: KeeperContext;
  #jobs: BackupJobs | null = null;
  #installedVersion = -1;
  #archiver: Awaited<ReturnType<BackupAccess["archiver"]>> | null = null;
  #lookAtMs = 0;
  #isLooking = false;
  /** What the repository was last told, or checked for. */
  #visitedFor = "";
  #visitAtMs = 0;
  #retryMs = firstRetryMs;
  #visit: { readonly token: Token | null; readonly stop: AbortController } | null = null;
  #isExpiryDue = false;
  #problem: Finding | null = null;

  constructor(context: KeeperContext) {
    this.#context = context;
  }

  get findings(): Finding[] {
    if (!this.#context.state().backups?.repository) return [];
    const findings = this.#problem === null ? [] : [this.#problem];
    if (this.#archiver === null || isOwnCommand(this.#archiver.command)) return findings;
    const fix = 'Run "pg_replica restart --rolling --pending", or else "pg_replica backup setup" again.';
    return [...findings, warning("backup", "archive_command", "the server does not archive to the repository", fix)];
  }

  gossip(): Gossip["backup"] {
    const [archivedAtMs, percent] = [this.#archiver?.archivedAtMs, this.#jobs?.percent];
    if (!this.#context.state().backups?.repository) return undefined;
    return { ...(archivedAtMs && this.#ownToken() && { archivedAtMs }), ...(percent !== undefined && { percent }) };
  }

  /** Call this every second and after each applied entry. */
  poll(): void {
    const { state, backupAccess: access, readBarrier, isServerUp, clock } = this.#context;
    const { backups, phase } = state();
    if (backups === undefined || access === undefined) return;
    this.#jobs?.stopIfObsolete();
    const token = this.#ownToken();
    if (this.#visit?.token && !tokensEqual(this.#visit.token, token)) this.#visit.stop.abort();
    // A restarted agent replays old entries, and a failover needs the machine for itself.
    if (!readBarrier.caughtUp || !isServerUp() || phase.kind !== "steady") return;
    if (backups.repository === null && backups.version === this.#installedVersion) return;
    if (!this.#isLooking && clock.now() >= this.#lookAtMs) void this.#look(access);
    const reason = this.#reasonToVisit(backups, token);
    if (this.#visit === null && (reason !== this.#visitedFor || clock.now() >= this.#visitAtMs)) {
      void this.#visitRepository(access, backups, token, reason);
    }
    // A backup needs the stanza of this version, and its timeline must be on record.
    if (this.#visit !== null || backups.version !== this.#installedVersion || this.#archiver === null) return;
    this.#jobs ??= new BackupJobs({ ...this.#context, ownToken: () => this.#ownToken() }, access, (result, isFirst) => {
      // The backups before a restore or an upgrade are what can undo it.
      this.#isExpiryDue ||= result.kind === "full" && !isFirst;
      this.#visitAtMs = 0;
    });
    this.#jobs.poll(isOwnCommand(this.#archiver.command));
  }

  #ownToken(): Token | null {
    const { lease, state, isServerUp } = this.#context;
    const { current, phase } = state();
    return lease.open && phase.kind === "steady" && tokensEqual(lease.token, current) && isServerUp() ? current : null;
  }

  async #look(access: BackupAccess): Promise<void> {
    const { backups } = this.#context.state();
    this.#isLooking = true;
    // Archiving fails without this file. The next visit reports why it cannot be written.
    if (this.#visit === null && backups?.version === this.#installedVersion)
      await access.install(backups.repository).catch(() => undefined);
    this.#archiver = await access.archiver().catch(() => this.#archiver);
    const isReady = isOwnCommand(this.#archiver?.command ?? "");
    this.#lookAtMs = this.#context.clock.now() + (isReady ? lookEveryMs : firstRetryMs);
    this.#isLooking = false;
  }

  /** A notice in the history may report a gap in the archive. */
  #reasonToVisit({ version }: BackupState, token: Token | null): string {
    const { config, history } = this.#context.state();
    if (token === null) return String(version);
    const notice = history.findLast(({ kind }) => kind === "notice");
    return [version, formatToken(token), config?.version, notice?.index].join(" ");
  }

  async #visitRepository(
    access: BackupAccess,
    backups: BackupState,
    token: Token | null,
    reason: string,
  ): Promise<void> {
    const { clock, log } = this.#context;
    const stop = new AbortController();
    const stopTimer = clock.after(visitLimitMs, () => stop.abort());
    this.#visit = { token, stop };
    this.#visitedFor = reason;
    this.#visitAtMs = clock.now() + visitEveryMs;
    try {
      await access.install(backups.repository);
      this.#installedVersion = backups.version;
      if (backups.repository !== null)
        await (token === null ? access.check(stop.signal) : this.#sync(access, backups, token, stop.signal));
      this.#problem = null;
      this.#retryMs = firstRetryMs;
    } catch (error) {
      const problem = `cannot use the backup repository: ${describeError(error)}`;
      const isDeposed = token !== null && !tokensEqual(token, this.#ownToken());
      if (!isDeposed && problem !== this.#problem?.problem) log.warning(problem);
      const fix = hintOf(error) || "Check that this node reaches the repository.";
      if (!isDeposed) this.#problem = warning("backup", "repository", problem, fix);
      this.#visitAtMs = clock.now() + this.#retryMs;
      this.#retryMs = Math.min(2 * this.#retryMs, longestRetryMs);
    }
    stopTimer();
    this.#visit = null;
    this.poll();
  }

  async #sync(access: BackupAccess, { lastBackup }: BackupState, token: Token, signal: AbortSignal): Promise<void> {
    const { clock, submit } = this.#context;
    const state = this.#context.state();
    const { clusterId, config, history } = state;
    const opened = history.findLast((entry) => entry.kind === "opened" && tokensEqual(entry.token, token));
    const expires = this.#isExpiryDue && !isHeldByOperation(state) && this.#jobs?.isRunning !== true;
    const request = {
      clusterId,
      branch: branchOf(state),
      startedAtMs: opened?.atMs ?? clock.wallMs(),
      document: config?.document ?? {},
      keep: expires ? scheduleOf(config?.document.backup).keep : null,
    };
    const record = (range: Range | null) =>
      submit({ type: "recordBackupRange", token, after: lastBackup?.label ?? "", range });
    const range = await access.sync(request, signal).catch(async (error: { code?: unknown }) => {
      // The repository has answered, and does not have this cluster's backups.
      if (error.code === "bad-repository" && state.backups?.range) await record(null);
      throw error;
    });
    if (expires) this.#isExpiryDue = false;
    if (!(await record(range)).ok) this.#visitAtMs = clock.now() + firstRetryMs;
  }
}
