/** Server access through the extension. Apart from `sql`, nothing here depends on a login, a catalog or a transaction ID. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn } from "../../control/values/lsn.js";
import { Deadline } from "../deadline.js";
import { ServerError } from "../errors.js";
import { quoteSetting } from "../formats/config-file.js";
import { CheckpointerWatch, progressEveryMs } from "./checkpointer.js";
import type { AccessOptions, ConfigParser, ServerAccess, ServerStatus } from "./types.js";
import { WorkerChannel } from "./worker-channel.js";
import { WorkerSession } from "./worker-session.js";

/** Written by extension/workers/status.c. */
export interface SharedStatus extends ServerStatus {
  readonly startupGeneration: number;
  readonly syncListGeneration: number;
}

export interface Workers {
  /** The names of the workers' abstract sockets. */
  readonly control: string;
  readonly sql: string;
  readonly postmasterPid: number;
  /** Asks the supervisor, which unlike the control worker keeps answering while storage is stalled. */
  readonly status?: () => Promise<SharedStatus>;
}

type LastCheckpoint = { readonly redoLsn: Lsn; readonly isIdle: boolean } | null;

const checkpointPollMs = 20;

export function createWorkerAccess(workers: Workers, options: AccessOptions): ServerAccess {
  const { queryMs, probeMs, checkpointMs } = options.deadlines;
  const channel = new WorkerChannel("control worker", workers.control, workers.postmasterPid);
  const sql = new WorkerSession(new WorkerChannel("SQL worker", workers.sql, workers.postmasterPid), options);
  const ask = <T>(...words: string[]): Promise<T> => channel.request<T>(words, queryMs);
  const status = workers.status ?? (() => ask<SharedStatus>("status"));
  const lastCheckpoint = (): Promise<LastCheckpoint> => channel.request(["last-checkpoint"], probeMs);
  const parser: ConfigParser = {
    fileSettings: () => ask("file-settings"),
    loadedSettings: () => ask("loaded-settings"),
    checkSetting: (name, value) => ask("check-setting", name, value),
    queryAuthFile: (path, text) => sql.queryAuthFile(path, text),
  };
  return {
    sql,
    queryIn: (database, text, values) => sql.queryIn(database, text, values),
    parser,
    askWorker: (...words) => channel.request(words, probeMs),
    status,
    startupGeneration: async () => (await status()).startupGeneration,
    syncListGeneration: async () => (await status()).syncListGeneration,
    configure: (changes) =>
      ask(
        "configure",
        ...Object.entries(changes).flatMap(([name, value]) => [name, value === null ? "" : quoteSetting(value)]),
      ),
    fileSettings: parser.fileSettings,
    loadedSettings: parser.loadedSettings,
    reload: (receivedLsn) => (receivedLsn === undefined ? ask("reload") : ask("reload", receivedLsn ?? "0/0")),
    // The worker serves requests in order, so any answer shows that the earlier ones are over.
    cancelAbandoned: async () => {
      await ask("status");
    },
    promote: async () => {
      const { inRecovery, timeline } = await ask<SharedStatus>("promote");
      return inRecovery ? null : timeline;
    },
    resumeReplay: () => ask("resume-replay"),
    terminateReaders: () => ask("terminate-readers"),
    flushRecord: (leastDeadlineMs = 0) => channel.request(["flush-record"], Math.max(probeMs, leastDeadlineMs)),
    isIdle: async () => (await lastCheckpoint())?.isIdle ?? false,
    // Polls, because the worker must stay free for health probes.
    checkpoint: async (onProgress, signal) => {
      let deadline = new Deadline(checkpointMs);
      let nextCount = new Deadline(progressEveryMs);
      let buffersLeft: number | null = null;
      const checkpointer = new CheckpointerWatch(sql);
      const startLsn = await ask<Lsn | null>("request-checkpoint");
      while (startLsn !== null && compareLsn((await lastCheckpoint())?.redoLsn ?? "0/0", startLsn) < 0) {
        if (nextCount.passed) {
          const count = await channel.request<number>(["checkpoint-progress"], probeMs);
          // A negative count means that a write has failed.
          const hasWritten = buffersLeft !== null && buffersLeft > 0 && count >= 0 && count !== buffersLeft;
          if (hasWritten || (count >= 0 && (await checkpointer.hasAdvanced()))) {
            deadline = new Deadline(checkpointMs);
            onProgress?.(count);
          }
          buffersLeft = count;
          nextCount = new Deadline(progressEveryMs);
        }
        if (deadline.passed) {
          throw new ServerError("SERVER_DEADLINE", `the checkpoint made no progress for ${checkpointMs} ms`);
        }
        await sleep(checkpointPollMs);
        signal?.throwIfAborted();
      }
    },
    holdTransactions: (ms) => ask("hold-transactions", String(ms)),
    close: () => {
      channel.close();
      sql.close();
    },
  };
}
