/** Observes a server that is shutting down. It accepts no connections then, and the extension's workers have exited. */
import { stat } from "node:fs/promises";
import { join } from "node:path";
import type { Activity } from "../../control/server/activity.js";
import type { ServerProcess, ShutdownProgress } from "../../control/server/shutdown-watch.js";
import { readControlFile } from "../formats/control-file.js";
import { NetworkActivity } from "../os/network-activity.js";
import {
  descendantsOf,
  ownBytesOf,
  type ProcessEntry,
  processTable,
  storageWaitsOf,
  sum,
  waitsOf,
} from "../os/process-activity.js";
import { titleOf } from "../os/processes.js";

/** @throws ControlFileError, for example after a torn read */
export function readShutdownProgress(pgdata: string, postmasterPid: number): ShutdownProgress {
  const { state } = readControlFile(pgdata);
  const checkpoint = state.startsWith("shut down") ? "complete" : state === "shutting down" ? "running" : "pending";
  const table = processTable();
  const children = table.flatMap((entry) => {
    const named = entry.parent === postmasterPid ? parseTitle(titleOf(entry.pid)) : null;
    return named === null ? [] : [{ entry, named }];
  });
  // pg_control shows neither a standby's restartpoint nor a checkpoint that began before the shutdown.
  const mayPoll = checkpoint !== "running" && children.some(({ named }) => ["walsender", "other"].includes(named.kind));
  const processes = children.map(({ entry, named }): ServerProcess => {
    const work =
      named.kind === "archiver" ? archiverWork(pgdata, entry, table) : workOf(entry, named.kind, named.title, mayPoll);
    return { pid: entry.pid, isAsleep: entry.state === "S", ...named, ...work };
  });
  return { checkpoint, processes };
}

type Named = Pick<ServerProcess, "kind" | "title" | "sentLsn">;

/** Returns null for a process that outlasts the others or is not the server's, as in a container. */
export function parseTitle(line: string): Named | null {
  const title = /^postgres: (?:.*: )?(.*)$/.exec(line)?.[1];
  if (title === undefined || /^((sys)?logger|stats collector|io worker( \d+)?|pg_replica log relay)$/.test(title))
    return null;
  // A session's title begins with the name of its role, which may be any of these words.
  if (/^checkpointer( +performing .*)?$/.test(title)) return { kind: "checkpointer", title, sentLsn: null };
  if (/^archiver( +(archiving|last was|failed on) [0-9A-F]{8}\S*)?$/.test(title)) {
    return { kind: "archiver", title, sentLsn: null };
  }
  if (!title.startsWith("walsender ")) return { kind: "other", title, sentLsn: null };
  return { kind: "walsender", title, sentLsn: / streaming ([0-9A-F]+\/[0-9A-F]+)$/.exec(title)?.[1] ?? null };
}

type Work = Activity & Pick<ServerProcess, "step">;

function workOf(entry: ProcessEntry, kind: Exclude<Named["kind"], "archiver">, title: string, mayPoll: boolean): Work {
  switch (kind) {
    case "other":
      // There can be thousands, nearly all asleep. One that is removing many files cannot be interrupted.
      if (entry.state === "S") return { step: title, bytes: 0, storageWaits: null };
      return { step: title, bytes: ownBytesOf(entry.pid), storageWaits: storageWaitsOf([entry]) };
    case "walsender":
      return { step: title, bytes: ownBytesOf(entry.pid), storageWaits: storageWaitsOf([entry]) };
    case "checkpointer": {
      // Before the shutdown checkpoint, it may poll WAL senders and sessions. Any other wait is for storage, also on FUSE.
      const storageWaits = mayPoll ? storageWaitsOf([entry]) : waitsOf([entry]);
      return { step: title, bytes: ownBytesOf(entry.pid), storageWaits };
    }
  }
}

const networkSampleEveryMs = 500;

/** The work on the archiver's current file. `peaks` has the most that each program has moved. */
let current = { step: "", peaks: new Map<string, number>(), network: new NetworkActivity() };
let nextNetworkSampleAtMs = 0;
const queue = { changedAtMs: 0, isReading: false };

/**
 * When the archiver's queue last changed, as of the previous call. The agent must not wait for the answer, because the
 * server may be shutting down for the very reason that its WAL volume hangs or has failed.
 */
function queueChangedAtMs(pgdata: string): number {
  if (!queue.isReading) {
    queue.isReading = true;
    void stat(join(pgdata, "pg_wal/archive_status"))
      .catch(() => null)
      .then((status) => {
        queue.changedAtMs = status?.mtimeMs ?? queue.changedAtMs;
        queue.isReading = false;
      });
  }
  return queue.changedAtMs;
}

/**
 * Each stage of a command counts. A script that polls or retries moves bytes forever, but no attempt gets further. The same
 * holds for the archiver, which tries a failing command three times.
 */
function archiverWork(pgdata: string, archiver: ProcessEntry, table: readonly ProcessEntry[]): Work {
  // The archiver renames a status file after each success. Its title would not do, because update_process_title may be off.
  const step = String(queueChangedAtMs(pgdata));
  if (current.step !== step) current = { step, peaks: new Map(), network: new NetworkActivity() };
  const { peaks, network } = current;
  const command = descendantsOf(table, archiver.pid);
  // An archive_library runs in the archiver itself.
  const workers = [archiver, ...command];
  for (const { pid } of workers) {
    const program = titleOf(pid).split(/[ \0]/)[0] ?? "";
    peaks.set(program, Math.max(peaks.get(program) ?? 0, ownBytesOf(pid) + network.bytesOf(pid)));
  }
  // A later call sees the result, so that the agent never waits for it.
  if (performance.now() >= nextNetworkSampleAtMs) {
    nextNetworkSampleAtMs = Number.POSITIVE_INFINITY;
    void network.sample(workers.map(({ pid }) => pid)).finally(() => {
      nextNetworkSampleAtMs = performance.now() + networkSampleEveryMs;
    });
  }
  return { step, bytes: sum([...peaks.values()]), storageWaits: storageWaitsOf(workers) };
}
