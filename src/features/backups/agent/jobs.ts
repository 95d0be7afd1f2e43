/** Starts the jobs of the schedule while this node is the primary, and runs the job that belongs to this node. */

import type { NodeContext } from "../../../agent/context.js";
import { sleep } from "../../../agent/runtime/clock.js";
import { describeError } from "../../../control/errors.js";
import type { CommandBody } from "../../../control/state/entries.js";
import { isFormerMember, nodeName } from "../../../control/state/queries.js";
import type { Token } from "../../../control/values/token.js";
import { tokensEqual } from "../../../control/values/token.js";
import type { NodeId } from "../../../raft/types.js";
import { describeJob, type Job, type JobKind, type JobResult } from "../state/record.js";
import { dueJob } from "../state/schedule.js";
import type { BackupAccess, JobRun } from "./access.js";

export interface JobContext extends NodeContext {
  readonly gossipTable: { isAlive(id: NodeId): boolean };
  readonly isServerUp: () => boolean;
  /** The token under which this node is the writable primary, or null. */
  readonly ownToken: () => Token | null;
}

/** How long a verification waits for its node. */
const absenceLimitMs = 60_000;
const retryMs = 1000;
const maxMessageLength = 500;

export class BackupJobs {
  /** Undefined unless a job runs here and has reported progress. */
  percent: number | undefined;
  readonly #context: JobContext;
  readonly #access: BackupAccess;
  readonly #onBackup: () => void;
  #running: { readonly job: Job; readonly token: Token | null; readonly stop: AbortController } | null = null;
  #isProposing = false;
  #absentSinceMs: number | null = null;

  /** @param onBackup called when the cluster has accepted a backup of this node */
  constructor(context: JobContext, access: BackupAccess, onBackup: () => void) {
    this.#context = context;
    this.#access = access;
    this.#onBackup = onBackup;
  }

  get isRunning(): boolean {
    return this.#running !== null;
  }

  /** Ends the local work on the job, which remains to be done. */
  stop(): void {
    this.#running?.stop.abort();
  }

  /** Ends the local work on a job that is over, or that belongs to another node now. */
  stopIfObsolete(): void {
    const running = this.#running;
    if (running === null) return;
    const { state, ownToken } = this.#context;
    const isOwn = running.job.node === null ? tokensEqual(ownToken(), running.token) : this.#canVerify();
    if (!isOwn || state().backups?.job?.index !== running.job.index) running.stop.abort();
  }

  /** @param isArchiving false until the restart that turns archive_mode on */
  poll(isArchiving: boolean): void {
    const { state, ownToken, selfId, clock } = this.#context;
    const { job, jobs = 0 } = state().backups ?? {};
    const token = ownToken();
    if (job === undefined) {
      this.#absentSinceMs = null;
      const kind = token === null || !isArchiving ? null : dueJob(state(), clock.wallMs());
      if (kind !== null)
        this.#propose({ type: "startBackupJob", job: { id: jobs + 1, kind, node: this.#nodeFor(kind) } });
    } else if (job.node === null ? token !== null : job.node === selfId && this.#canVerify()) {
      if (this.#running === null) void this.#run(job, token);
    } else if (job.node !== null && token !== null) {
      this.#giveUpIfAbsent(job, job.node);
    }
  }

  /** A removed node could not record the result. */
  #canVerify(): boolean {
    const { state, selfId, isServerUp } = this.#context;
    return isServerUp() && !isFormerMember(state(), selfId);
  }

  /** A verification is kept off the primary if possible. */
  #nodeFor(kind: JobKind): NodeId | null {
    if (kind !== "verify") return null;
    const { state, gossip, gossipTable, selfId } = this.#context;
    const isFit = (id: NodeId) => gossipTable.isAlive(id) && gossip.get(id)?.gossip.state === "streaming";
    return state().members.find(({ id, maintenance }) => maintenance === undefined && isFit(id))?.id ?? selfId;
  }

  #giveUpIfAbsent({ id }: Job, node: NodeId): void {
    const { gossipTable, gossip, clock, state } = this.#context;
    const isThere = gossipTable.isAlive(node) && gossip.get(node)?.gossip.role !== "stopped";
    this.#absentSinceMs = isThere ? null : (this.#absentSinceMs ?? clock.now());
    const isRemoved = isFormerMember(state(), node);
    if (!isRemoved && (this.#absentSinceMs === null || clock.now() - this.#absentSinceMs < absenceLimitMs)) return;
    const message = isRemoved ? "its node was removed" : `node "${nodeName(state(), node)}" is not running`;
    this.#propose({ type: "failBackupJob", id, message, isCanceled: false });
  }

  #propose(command: CommandBody): void {
    if (this.#isProposing) return;
    this.#isProposing = true;
    void this.#context.submit(command).finally(() => {
      this.#isProposing = false;
    });
  }

  async #run(job: Job, token: Token | null): Promise<void> {
    const { log, clock, leaseMs } = this.#context;
    const stop = new AbortController();
    const { signal } = stop;
    const onPercent = (percent: number) => {
      this.percent = percent;
    };
    this.#running = { job, token, stop };
    log.info(`starting the ${describeJob(job.kind)}`);
    try {
      const result = await this.#perform(job, { signal, onPercent });
      if (await this.#record({ type: "finishBackupJob", id: job.id, token, result }, signal)) {
        log.info(`finished the ${describeJob(job.kind === "verify" ? job.kind : result.kind)} ${result.label}`);
        if (job.kind === "verify") return;
        for (const line of result.text.split("\n").filter(Boolean)) log.warning(`backup ${result.label}: ${line}`);
        this.#onBackup();
      }
    } catch (error) {
      // A failover or restart can break the job before this node learns of it. The job is then left for another attempt.
      await sleep(clock, 2 * leaseMs(), signal);
      this.stopIfObsolete();
      const message = describeError(error).slice(0, maxMessageLength);
      if (signal.aborted) log.info(`the ${describeJob(job.kind)} was interrupted`);
      else log.warning(`the ${describeJob(job.kind)} failed: ${message}`);
      await this.#record({ type: "failBackupJob", id: job.id, message, isCanceled: false }, signal);
    } finally {
      this.#running = null;
      this.percent = undefined;
    }
  }

  #perform({ kind, index, directory }: Job, run: JobRun): Promise<JobResult> {
    const { clusterId, config } = this.#context.state();
    if (kind !== "verify") return this.#access.backup({ kind, name: `${clusterId}/${index}` }, run);
    return this.#access.verify({ directory: directory ?? config?.document.backup?.scratch_directory ?? null }, run);
  }

  /** Resolves once this node has applied the end of the job, so that it does not run the job again. */
  async #record(command: CommandBody, signal: AbortSignal): Promise<boolean> {
    const { submit, clock } = this.#context;
    let isAccepted = false;
    for (this.stopIfObsolete(); !signal.aborted; this.stopIfObsolete()) {
      isAccepted ||= (await submit(command)).ok;
      await sleep(clock, retryMs, signal);
    }
    return isAccepted;
  }
}
