/** The executor for the running local server: every statement that the agent sends to its own PostgreSQL. */
import { existsSync } from "node:fs";
import { writtenSetting } from "./configuration.js";
import { probeConnection } from "./connection-probe.js";
import { isInProduction } from "./control-file.js";
import { Deadline, sleep } from "./deadline.js";
import { countClients, endClients } from "./end-clients.js";
import { ServerError } from "./errors.js";
import { follow, followUnasked, receiverConninfo } from "./follow.js";
import { bringForkSegment } from "./fork-rest.js";
import { completeForkSegments } from "./fork-segment.js";
import { keepLogicalSlots } from "./logical-slots.js";
import { countCommits } from "./lost-commits.js";
import { writeMarker, writeRecord } from "./marker.js";
import { observe, PendingRestart } from "./observe.js";
import { askForStandbyMeanwhile } from "./plain-start.js";
import { PledgeRehearsal, pledge } from "./pledge.js";
import { promote } from "./promotion.js";
import { ReplayTimeline } from "./replay-timeline.js";
import { Session, type SessionOptions } from "./session.js";
import { copySlots, maintainSlots } from "./slots.js";
import { lowerThanRecorded } from "./standby-limits.js";
import { type ReplayEnd, StartupProcess } from "./startup-process.js";
import { isFlushedBy, setSyncList } from "./sync-list.js";
import { keepReservedFromArchive, leftTimelineAt, reserveTimelines } from "./timeline-history.js";
import type { LocalServer } from "./types.js";

export interface LocalServerOptions {
  readonly socketDirectory: string;
  readonly port: number;
  /** The advertised connection string, as it is now: user, password and database come from it (OS user, `postgres`). */
  readonly dsn: string;
  readonly markerKey: string;
  readonly bindir: string;
  readonly pgdata: string;
  readonly log: (level: "debug" | "info" | "warning" | "error", message: string) => void;
  readonly deadlines?: Partial<Deadlines>;
  /** Where recovery stands, when the server lets nobody in who could look. */
  readonly askReplay: () => Promise<ReplayEnd>;
}

/** How long one answer may take before its connection is given up. */
export interface Deadlines {
  readonly connectMs: number;
  readonly queryMs: number;
  /** Longer than any lease: how long is too long is the lease's decision, not the connection's. */
  readonly probeMs: number;
  readonly checkpointMs: number;
}

const defaultDeadlines: Deadlines = { connectMs: 2000, queryMs: 3000, probeMs: 10_000, checkpointMs: 300_000 };

/** A process of the server takes some milliseconds to end, and some more on a busy machine. */
const endPatienceMs = 100;
const endPollMs = 2;

/**
 * Superusers have three connections in reserve when a server is full: slots can wait. None is opened before its use, but
 * the one that pledges and promotes, on a standby.
 */
export function createLocalServer(options: LocalServerOptions): LocalServer {
  const deadlines = { ...defaultDeadlines, ...options.deadlines };
  const abandoned = new Set<number>();
  const open = (purpose: string, more: Partial<SessionOptions> = {}) =>
    new Session({
      purpose,
      socketDirectory: options.socketDirectory,
      port: options.port,
      get dsn() {
        return options.dsn;
      },
      markerKey: options.markerKey,
      connectDeadlineMs: deadlines.connectMs,
      queryDeadlineMs: deadlines.queryMs,
      onAbandoned: (pid) => abandoned.add(pid),
      ...more,
    });
  const commands = open("commands");
  const control = open("pledge, promotion and marker");
  /** Made while a promotion is under way, which must not wait for it. */
  const slots = open("slots");
  const openTimeline = () => open("timeline", { markerKey: "", replication: true });
  const timeline = new ReplayTimeline(openTimeline);
  const memory = { timeline, pendingRestart: new PendingRestart(), collations: {}, marker: null };
  let probe: { readonly key: string; readonly session: Session } | null = null;
  let generation = 0;
  let closed = false;
  /** By this slot, of which each primary has another one. */
  let streamedBy: string | null = null;
  /** By the last promotion. */
  let standbyAsked = Promise.resolve();

  const probeSession = (key: string): Session => {
    if (probe === null || probe.key !== key) {
      probe?.session.close();
      probe = { key, session: open("commit probe", { markerKey: key, queryDeadlineMs: deadlines.probeMs }) };
      if (closed) probe.session.close();
    }
    return probe.session;
  };
  const ownPids = (): number[] =>
    [commands.backendPid, control.backendPid, slots.backendPid, probe?.session.backendPid ?? null].filter(
      (pid) => pid !== null,
    );
  const nextGeneration = (atLeast: number): number => {
    generation = Math.max(generation + 1, atLeast);
    return generation;
  };

  const startupProcess = new StartupProcess(options.pgdata);
  const rehearsal = new PledgeRehearsal(control, options.log);

  return {
    observe: async (isRoutine = false) => {
      const seen = await observe(commands, memory, isRoutine);
      if (seen.receiver?.status === "streaming" && seen.primarySlotName !== streamedBy) {
        // A primary sends its histories before its WAL.
        keepReservedFromArchive(options.pgdata);
        streamedBy = seen.primarySlotName;
      }
      if (seen.inRecovery === true && !closed) rehearsal.keep();
      if (seen.replayPaused) {
        // What can not be read now is read with the next look.
        const low = await lowerThanRecorded(commands, options.pgdata).catch(() => []);
        return { ...seen, lowerThanPrimary: low, pendingSettings: [...new Set([...seen.pendingSettings, ...low])] };
      }
      // Another node may be the primary by now, and this one has to stop then: whoever is in is not told so otherwise.
      if (seen.refusing && isInProduction(options.pgdata)) return { ...seen, inRecovery: false };
      if (!seen.rejecting) return seen;
      const primaryConninfo = writtenSetting(options.pgdata, "primary_conninfo");
      // Where a supervisor that does not answer matters, the lease tells.
      const end = await startupProcess.end(options.askReplay).catch(() => null);
      return { ...seen, primaryConninfo, ...end };
    },
    pledge: (request) =>
      pledge(
        // Not the session of the looks: one that is under way would have to end first. The promotion finds it open.
        { session: control, timeline, ownPids, abandoned, nextGeneration, log: options.log },
        request,
      ),
    promote: async (deadlineMs, parentTimeline, newestTimeline = 1) => {
      completeForkSegments(options.pgdata, true);
      reserveTimelines(options.pgdata, newestTimeline);
      const fork = await promote(control, options.pgdata, deadlineMs, parentTimeline);
      standbyAsked = askForStandbyMeanwhile(options.pgdata);
      // Its error comes out with the marker, without which nothing opens.
      standbyAsked.catch(() => undefined);
      return fork;
    },
    leftTimelineAt: (timeline, earlier) => leftTimelineAt(options.pgdata, timeline, earlier),
    follow: async (target) => {
      await bringForkSegment(options, target.forks ?? [], receiverConninfo(target));
      await follow(commands, target, options.log);
    },
    followUnasked: async (target) => {
      if (target !== null) await bringForkSegment(options, target.forks ?? [], receiverConninfo(target));
      startupProcess.disturbed();
      return followUnasked(options.pgdata, target).finally(() => startupProcess.disturbed());
    },
    writeMarker: async (marker) => {
      const once = marker.markerKey === options.markerKey ? null : open("marker", { markerKey: marker.markerKey });
      await writeMarker(once ?? control, marker).finally(() => once?.close());
      await standbyAsked;
    },
    setSyncList: (list, deadlineMs) => setSyncList({ session: control, nextGeneration }, list, deadlineMs),
    writeRecord: () => writeRecord(control),
    switchWal: async () => {
      await control.query("SELECT pg_switch_wal()");
      await writeRecord(control);
    },
    isFlushedBy: (list, lsn) => isFlushedBy(commands, list, lsn),
    maintainSlots: async (wanted) => {
      if (await maintainSlots(slots, wanted, options.log)) await slots.query("CHECKPOINT", [], deadlines.checkpointMs);
    },
    copySlots: (copies) => copySlots(slots, copies),
    keepLogicalSlots: (wish) => keepLogicalSlots(slots, wish, options.log),
    probeCommit: async (markerKey) => {
      await probeSession(markerKey).query("SELECT pg_logical_emit_message(true, 'pg_replica.probe', '')");
    },
    probeConnection: () => probeConnection(options.socketDirectory, options.port, deadlines.probeMs),
    checkpoint: async () => {
      // It may take minutes. What only slots wait for is not in the way of a list of standbys, or of a pledge.
      await slots.query("CHECKPOINT", [], deadlines.checkpointMs);
      // Flushed: the checkpoint's own record is, at the least.
      const [row] = await slots.query<{ lsn: string }>("SELECT pg_current_wal_flush_lsn()::text AS lsn");
      if (row === undefined) throw new ServerError("SERVER_STATE", "the server has no WAL position");
      return row.lsn;
    },
    endSessions: async () => {
      const pids = ownPids();
      for (const session of [commands, control, slots, probe?.session]) session?.rest();
      const deadline = new Deadline(endPatienceMs);
      while (pids.some((pid) => existsSync(`/proc/${pid}`)) && !deadline.passed) await sleep(endPollMs);
    },
    countCommits: (piece, deadlineMs) => countCommits(options, piece, deadlineMs),
    inspect: async <T>(text: string, values: readonly unknown[] = []) =>
      (await slots.query<{ row: T }>(`SELECT to_json(q) AS row FROM (${text}) q`, values)).map(({ row }) => row),
    terminateClients: () => terminateClients(commands, ownPids),
    // A server that shuts down lets no new session in. When none of these is left, none of them keeps it from ending.
    countClients: () =>
      countClients([commands, slots, control, probe?.session].find((one) => one?.backendPid != null) ?? commands),
    close: async () => {
      closed = true;
      for (const session of [commands, control, slots, probe?.session]) session?.close();
    },
  };
}

async function terminateClients(session: Session, ownPids: () => readonly number[]): Promise<number> {
  await session.warm();
  return endClients(session, ownPids());
}
