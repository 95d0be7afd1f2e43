/** One look at the local server, on a standby and on a primary alike. */
import { compareLsn } from "../control/lsn.js";
import type { CollationVersions, Lsn, Token } from "../control/types.js";
import { readCollationVersions } from "./collations.js";
import { messageOf, ServerError } from "./errors.js";
import { archiveWaitEvent } from "./pledge-proof.js";
import { newestTimelineSql, type ReplayTimeline, type TimelineHint } from "./replay-timeline.js";
import type { Session, Statements } from "./session.js";
import type { ServerObservation } from "./types.js";

/** The extension forces these; a configured other value leaves `pending_restart` true for ever. */
const forcedSettings = [
  ...["restart_after_crash", "hot_standby", "wal_log_hints", "wal_retrieve_retry_interval"],
  ...["recovery_target", "recovery_target_lsn", "recovery_target_name", "recovery_target_time", "recovery_target_xid"],
  "recovery_target_timeline",
  // PostgreSQL 13, where a reload does not change it.
  "restore_command",
];

/** The startup process waits at the end of everything that it could find. A receiver or its request excludes it. */
export const parkedWaitEvent = "RecoveryRetrieveRetryInterval";

/** cannot_connect_now */
export const rejectingState = "57P03";

/** Out of recovery only. pg_control shows a new timeline only after the next checkpoint, the name of the WAL file at once. */
export const writeTimelineSql = "('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int";

interface LookRow {
  in_recovery: boolean;
  write_timeline: number | null;
  replay_lsn: string | null;
  receive_lsn: string | null;
  write_lsn: string | null;
  flush_lsn: string | null;
  replay_paused: boolean;
  lag_seconds: number | null;
  receiver_pid: number | null;
  receiver_status: string | null;
  receiver_timeline: number | null;
  latest_end_lsn: string | null;
  startup_wait_event: string | null;
  primary_conninfo: string;
  synchronous_standby_names: string;
  required_standbys: number;
  primary_slot_name: string;
  reads_archive: boolean;
  has_marker_view: boolean;
  /** As of the begin of the statement. */
  marker_text: string | null;
  configured_at: string;
  /** Names of settings; null: nothing was configured since the last look. */
  pending_restart: string[] | null;
  started_at: string;
  checkpoint_timeout: number;
  standbys: ServerObservation["standbys"];
  timeline_hint: string | null;
  newest_timeline: number | null;
}

// What the extension has raised at the start, to what pg_control records or to what standbys need: no restart brings the lower value.
const isRaised = `EXISTS (SELECT FROM pg_file_settings f WHERE f.name = s.name AND f.error IS NOT NULL
  AND CASE WHEN s.source = 'override' AND s.vartype = 'integer' AND f.setting ~ '^[0-9]{1,9}$'
    THEN f.setting::int < s.setting::int ELSE s.name = 'wal_level' AND f.setting = 'minimal' END)`;

// Many a second on every node, so that the parts that read every setting, every process or a directory are only asked
// for where they can have something to tell. $2: what `configured_at` told when `pending_restart` was last looked up.
// As one value: to take in the description of each column costs the agent more than all that is in them.
const lookSql = `
SELECT to_json(look) AS look FROM (SELECT r.in_recovery,
  CASE WHEN NOT r.in_recovery
    THEN ${writeTimelineSql} END AS write_timeline,
  CASE WHEN r.in_recovery THEN pg_last_wal_replay_lsn() END::text AS replay_lsn,
  CASE WHEN r.in_recovery THEN pg_last_wal_receive_lsn() END::text AS receive_lsn,
  CASE WHEN NOT r.in_recovery THEN pg_current_wal_lsn() END::text AS write_lsn,
  CASE WHEN NOT r.in_recovery THEN pg_current_wal_flush_lsn() END::text AS flush_lsn,
  CASE WHEN r.in_recovery THEN pg_is_wal_replay_paused() ELSE false END AS replay_paused,
  CASE WHEN NOT r.in_recovery THEN NULL
    WHEN pg_last_wal_replay_lsn() = pg_last_wal_receive_lsn() AND w.status = 'streaming' THEN 0
    ELSE extract(epoch FROM clock_timestamp() - pg_last_xact_replay_timestamp()) END::float8 AS lag_seconds,
  CASE WHEN r.in_recovery
    THEN (SELECT a.pid FROM pg_stat_activity a WHERE a.backend_type = 'walreceiver') END AS receiver_pid,
  w.status AS receiver_status,
  w.received_tli AS receiver_timeline,
  w.latest_end_lsn::text AS latest_end_lsn,
  CASE WHEN r.in_recovery
    THEN (SELECT a.wait_event FROM pg_stat_activity a WHERE a.backend_type = 'startup') END AS startup_wait_event,
  current_setting('primary_conninfo') AS primary_conninfo,
  current_setting('synchronous_standby_names') AS synchronous_standby_names,
  greatest(nullif(current_setting('pg_replica.required_standbys', true), '')::int, 0) AS required_standbys,
  current_setting('primary_slot_name') AS primary_slot_name,
  current_setting('server_version_num')::int >= 140000 AND current_setting('restore_command') <> '' AS reads_archive,
  to_regclass('pg_replica.token') IS NOT NULL AS has_marker_view,
  (SELECT d.description FROM pg_description d WHERE d.objoid = to_regprocedure('pg_replica._mark(text)')
    AND d.classoid = 'pg_proc'::regclass AND d.objsubid = 0) AS marker_text,
  pg_conf_load_time()::text AS configured_at,
  CASE WHEN pg_conf_load_time()::text IS DISTINCT FROM $2::text
    THEN ARRAY(SELECT s.name FROM pg_settings s
      WHERE s.pending_restart AND s.name <> ALL ($1::text[]) AND NOT ${isRaised} ORDER BY s.name)
    END AS pending_restart,
  pg_postmaster_start_time()::text AS started_at,
  extract(epoch FROM current_setting('checkpoint_timeout')::interval)::int AS checkpoint_timeout,
  (SELECT coalesce(json_agg(json_build_object('pid', s.pid, 'applicationName', s.application_name, 'state', s.state,
      'replayLsn', s.replay_lsn::text, 'syncState', s.sync_state)), '[]')
    FROM pg_stat_replication s WHERE s.state <> 'backup') AS standbys,
  CASE WHEN r.in_recovery THEN
    concat_ws(' ', pg_postmaster_start_time(), w.received_tli, w.status IS NULL,
      (pg_control_checkpoint()).timeline_id, (pg_control_recovery()).min_recovery_end_timeline)
    END AS timeline_hint,
  CASE WHEN r.in_recovery THEN ${newestTimelineSql} END AS newest_timeline
FROM (SELECT pg_is_in_recovery() AS in_recovery) r LEFT JOIN pg_stat_wal_receiver w ON true) look`;

/** Whether settings wait for a restart, which takes a scan of all of them: looked up again when one may have changed. */
export class PendingRestart {
  #configuredAt: string | null = null;
  #names: readonly string[] = [];

  get configuredAt(): string | null {
    return this.#configuredAt;
  }

  after(row: Pick<LookRow, "configured_at" | "pending_restart">): readonly string[] {
    if (row.pending_restart !== null) {
      this.#names = row.pending_restart;
      this.#configuredAt = row.configured_at;
    }
    return this.#names;
  }
}

export interface LookMemory {
  readonly timeline: ReplayTimeline;
  readonly pendingRestart: PendingRestart;
  /** Looked up when the server has read its configuration, which is at its start at the latest. */
  collations: CollationVersions;
  /** The token that was read last, and the marker's text just before. */
  marker: { readonly text: string | null; readonly token: Token | null } | null;
}

export async function observe(session: Session, memory: LookMemory, isRoutine: boolean): Promise<ServerObservation> {
  try {
    const { row, token } = await session.run((statements) => look(statements, memory, isRoutine));
    return await observationOf(row, token, memory);
  } catch (error) {
    return unreachable(messageOf(error), error instanceof ServerError ? error.sqlState : null);
  }
}

async function look(
  statements: Statements,
  memory: LookMemory,
  isRoutine: boolean,
): Promise<{ row: LookRow; token: Token | null }> {
  const { configuredAt } = memory.pendingRestart;
  const row = await lookOnce(statements, configuredAt).catch((error: unknown) => {
    // The end of recovery may fall between two functions of one statement: the second look is out of recovery.
    if (error instanceof ServerError && error.sqlState === "55000") return lookOnce(statements, configuredAt);
    throw error;
  });
  if (row.pending_restart !== null) memory.collations = await readCollationVersions(statements);
  if (!row.has_marker_view) return { row, token: null };
  // The text is older than the position, the token newer: only with that one a position may decide who is promoted.
  if (!isRoutine || memory.marker?.text !== row.marker_text) {
    memory.marker = { text: row.marker_text, token: await readToken(statements) };
  }
  return { row, token: memory.marker.token };
}

async function lookOnce(statements: Statements, configuredAt: string | null): Promise<LookRow> {
  const [row] = await statements.prepared<{ look: LookRow }>("look", lookSql, [forcedSettings, configuredAt]);
  if (row === undefined) throw new ServerError("SERVER_STATE", "the server gave no row for its own state");
  return row.look;
}

/** The row of the last marker that this server has written or replayed; null when there was none yet. */
async function readToken(statements: Statements): Promise<Token | null> {
  // Safe in JavaScript's numbers: terms and indexes count elections and log entries.
  const [row] = await statements.prepared<{ term: string; index: string }>(
    "token",
    "SELECT t.term::text AS term, t.index::text AS index FROM pg_replica.token t",
  );
  return row === undefined ? null : { term: Number(row.term), index: Number(row.index) };
}

function timelineHint(row: LookRow): TimelineHint {
  return {
    startedAt: row.started_at,
    newest: row.newest_timeline ?? 1,
    more: row.timeline_hint,
    received: row.receiver_timeline,
    replayLsn: row.replay_lsn,
  };
}

async function observationOf(
  row: LookRow,
  token: Token | null,
  { timeline, pendingRestart, collations }: LookMemory,
): Promise<ServerObservation> {
  const receiving = row.receiver_pid !== null || row.receiver_status !== null;
  return {
    reachable: true,
    why: null,
    rejecting: false,
    refusing: false,
    inRecovery: row.in_recovery,
    timeline: row.in_recovery ? await timeline.read(timelineHint(row)) : row.write_timeline,
    replayLsn: row.replay_lsn,
    receiveLsn: row.receive_lsn,
    writeLsn: row.write_lsn,
    flushLsn: row.flush_lsn,
    replayPaused: row.replay_paused,
    lowerThanPrimary: [],
    lagSeconds: row.lag_seconds,
    // A receiver that is still connecting is not in the view yet.
    receiver: receiving ? { status: row.receiver_status ?? "starting", latestEndLsn: row.latest_end_lsn } : null,
    replayDone: row.in_recovery && !receiving && row.startup_wait_event === parkedWaitEvent,
    primaryConninfo: row.primary_conninfo,
    synchronousStandbyNames: row.synchronous_standby_names,
    requiredStandbys: row.required_standbys,
    primarySlotName: row.primary_slot_name,
    readsArchive: row.reads_archive,
    waitsForArchive: row.startup_wait_event === archiveWaitEvent,
    markerToken: token,
    pendingSettings: pendingRestart.after(row),
    collations,
    postmasterStartTime: row.started_at,
    checkpointTimeoutMs: row.checkpoint_timeout * 1000,
    standbys: row.standbys,
  };
}

/**
 * Whether a standby whose primary has ended has replayed everything that it got from it, up to `waitLsn` or to the end:
 * "later" while its receiver is at work, "never" when what it got ends inside a record. The look asks for the receiver,
 * for replay and for what was received in this order, so that nothing can come in between. Since the server started,
 * nothing was received before all older WAL was replayed; one that has received nothing has to be parked.
 */
export function replayedAll(seen: ServerObservation, waitLsn: Lsn | null): "yes" | "later" | "never" {
  const { inRecovery, replayLsn, receiveLsn, receiver, replayDone } = seen;
  if (inRecovery !== true || replayLsn === null) return "never";
  if (waitLsn !== null) return compareLsn(replayLsn, waitLsn) >= 0 ? "yes" : "later";
  if (receiver?.status === "streaming") return "later";
  if (receiveLsn === null) return replayDone ? "yes" : "later";
  if (compareLsn(replayLsn, receiveLsn) >= 0) return "yes";
  return replayDone ? "never" : "later";
}

/** What is seen of a server that can not be asked. */
export function unreachable(why: string, sqlState: string | null = null): ServerObservation {
  return {
    reachable: false,
    why,
    rejecting: sqlState === rejectingState,
    // 57P: it shuts down or crashes, and does so to everybody.
    refusing: sqlState !== null && !sqlState.startsWith("57P"),
    inRecovery: null,
    timeline: null,
    replayLsn: null,
    receiveLsn: null,
    writeLsn: null,
    flushLsn: null,
    replayPaused: false,
    lowerThanPrimary: [],
    lagSeconds: null,
    receiver: null,
    replayDone: false,
    primaryConninfo: null,
    synchronousStandbyNames: null,
    requiredStandbys: null,
    primarySlotName: null,
    readsArchive: false,
    waitsForArchive: false,
    markerToken: null,
    pendingSettings: [],
    collations: {},
    postmasterStartTime: null,
    checkpointTimeoutMs: null,
    standbys: [],
  };
}
