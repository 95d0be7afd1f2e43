/** Asks a running standby which of its WAL it needs, and removes the rest. */

import { earlierLsn } from "../../control/retention/slot-rules.js";
import type { Lsn } from "../../control/values/lsn.js";
import { formatLsn, normalizeLsns, parseLsn } from "../../control/values/lsn.js";
import type { Row, ServerAccess, Session } from "../access/types.js";
import { removeWal, segmentFiles } from "../wal/wal-removal.js";
import type { StandbyWal } from "./slot-access-types.js";

interface Needs extends Row {
  /** Null once the server has left recovery. */
  replay_lsn: Lsn | null;
  redo_lsn: Lsn;
  keep_bytes: string;
  is_summarizing: boolean;
  archives_always: boolean;
  slots: Array<{ name: string; restartLsn: Lsn; isPendingSlotCopy: boolean }>;
}

/** Includes temporary slots, such as a base backup's. Columns and settings that an older server lacks read as false. */
const needsSql = `
SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()::text END AS replay_lsn,
  (SELECT redo_lsn::text FROM pg_control_checkpoint()) AS redo_lsn,
  pg_size_bytes(current_setting('wal_keep_size'))::text AS keep_bytes,
  coalesce(current_setting('summarize_wal', true), 'off') = 'on' AS is_summarizing,
  current_setting('archive_mode') = 'always' AS archives_always,
  coalesce(jsonb_agg(jsonb_build_object('name', slot_name, 'restartLsn', restart_lsn,
    'isPendingSlotCopy', temporary AND to_jsonb(s) @> '{"synced": true}')), '[]') AS slots
FROM pg_replication_slots s
WHERE restart_lsn IS NOT NULL AND to_jsonb(s) ->> 'invalidation_reason' IS NULL
  AND NOT to_jsonb(s) @> '{"conflicting": true}'`;

const summarizedSql = "SELECT summarized_lsn::text AS lsn FROM pg_get_wal_summarizer_state()";

export function createStandbyWal(access: Pick<ServerAccess, "sql" | "checkpoint">, pgdata: string): StandbyWal {
  return {
    usage: async (segmentBytes) => {
      const { ownLsn, slots } = await needsOf(access.sql);
      const segments = (await segmentFiles(pgdata, segmentBytes)).map(({ startLsn }) => startLsn);
      return {
        segments,
        segmentBytes,
        ownLsn,
        slots,
        pendingSlotCopies: slots.filter(({ isPendingSlotCopy }) => isPendingSlotCopy),
      };
    },
    remove: async (removal) => {
      const { ownLsn, slots, archives_always: archivesAlways } = await needsOf(access.sql);
      const beforeLsn = [ownLsn, ...slots.map(({ restartLsn }) => restartLsn)].reduce(earlierLsn, removal.beforeLsn);
      return removeWal(pgdata, { ...removal, beforeLsn, keepsUnarchived: removal.keepsUnarchived || archivesAlways });
    },
    requestRestartpoint: () => access.checkpoint(),
  };
}

/** `ownLsn` follows the rules of a restartpoint, apart from slots. */
async function needsOf(sql: Session): Promise<Needs & { readonly ownLsn: Lsn }> {
  const needs = (await sql.query<Needs>(needsSql))[0] as Needs;
  const kept = parseLsn(needs.replay_lsn ?? "0/0") - BigInt(needs.keep_bytes);
  const summarized = needs.is_summarizing ? await sql.query<{ lsn: Lsn }>(summarizedSql) : [];
  const limits = [formatLsn(kept > 0n ? kept : 0n), ...summarized.map(({ lsn }) => lsn)];
  return normalizeLsns({ ...needs, ownLsn: limits.reduce(earlierLsn, needs.redo_lsn) });
}
