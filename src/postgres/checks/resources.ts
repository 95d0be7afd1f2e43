/**
 * Reports where pg_replica's share of the server's workers, slots and WAL senders leaves too few for the operator's. A standby
 * is judged by what it would need as the primary.
 */

import { catalogGuard, isMemberSlot, walGuard } from "../../control/retention/slot-rules.js";
import { type Finding, findingOf, warning } from "../../control/values/findings.js";
import type { Statements } from "../access/types.js";
import { ownWorkers } from "../config/settings.js";

export interface ClusterNeeds {
  /** The number of data nodes besides this one. */
  readonly otherNodes: number;
  /** The primary's slots, which this node may be unable to copy. */
  readonly carriedSlots: readonly string[];
}

export type ResourceUse = {
  readonly inRecovery: boolean;
  readonly maxWorkers: number;
  readonly maxSlots: number;
  readonly maxSenders: number;
  /** max_parallel_workers, or 0 if it was left at its default. */
  readonly parallelWorkers: number;
  /** The logical replication launcher, and the workers of other extensions. */
  readonly otherWorkers: number;
  /** One for each enabled subscription, and one to synchronize a table. */
  readonly subscriptionWorkers: number;
  /** Those that are disabled, but have a slot. */
  readonly disabledSubscriptions: readonly string[];
  readonly slots: readonly string[];
  /** Consumers that stream without a slot. */
  readonly slotlessSenders: number;
};

/** A base backup takes two WAL senders, and pg_basebackup one temporary slot. */
const cloneSenders = 2;

/** Backend types that need no worker slot, or that are counted separately. */
const notOtherWorkers =
  "^(pg_replica |logical replication |autovacuum |wal(sender|receiver|writer|summarizer)$|.*backend$|" +
  "(parallel|slotsync|io) worker$|(background writer|checkpointer|archiver|startup)$)";

const useSql = `
SELECT pg_is_in_recovery() AS "inRecovery", current_setting('max_worker_processes')::int AS "maxWorkers",
  current_setting('max_replication_slots')::int AS "maxSlots", current_setting('max_wal_senders')::int AS "maxSenders",
  (SELECT CASE WHEN source = 'default' THEN 0 ELSE setting::int END FROM pg_settings WHERE name = 'max_parallel_workers')
    AS "parallelWorkers",
  (SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE backend_type !~ $1)
    + least(1, current_setting('max_logical_replication_workers')::int) AS "otherWorkers",
  (SELECT least(count(*) + least(count(*), 1), current_setting('max_logical_replication_workers')::int)
    FROM pg_subscription WHERE subenabled) AS "subscriptionWorkers",
  ARRAY(SELECT subname::text FROM pg_subscription WHERE NOT subenabled AND subslotname IS NOT NULL ORDER BY 1)
    AS "disabledSubscriptions",
  ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE NOT temporary) AS slots,
  (SELECT count(*) FROM pg_stat_get_wal_senders() w WHERE w.state IN ('catchup', 'streaming')
    AND NOT EXISTS (SELECT FROM pg_replication_slots s WHERE s.active_pid = w.pid)) AS "slotlessSenders"`;

export async function readResourceUse(inspect: Statements["query"]): Promise<ResourceUse | undefined> {
  return (await inspect<ResourceUse>(useSql, [notOtherWorkers]))[0];
}

export function checkResources(use: ResourceUse, cluster: ClusterNeeds): Finding[] {
  const isOwn = (name: string) => isMemberSlot(name) || name === catalogGuard || name === walGuard;
  const userSlots = new Set([...use.slots, ...cluster.carriedSlots].filter((name) => !isOwn(name))).size;
  return [
    ...checkWorkers(use),
    ...checkSlots(use, userSlots, cluster.otherNodes),
    ...checkSenders(use, userSlots + use.slotlessSenders, cluster.otherNodes),
    ...checkSubscriptions(use),
  ];
}

/** A restore leaves subscriptions disabled, and its warning is shown only once. */
function checkSubscriptions({ inRecovery, disabledSubscriptions }: ResourceUse): Finding[] {
  if (inRecovery) return [];
  return disabledSubscriptions.map((name) => {
    const problem = `subscription "${name}" is disabled, so its slot retains WAL on the publisher`;
    const fix =
      "If a restore or an accepted loss of data disabled it, it may lack rows: drop it, empty its tables and create it again. Otherwise run ALTER SUBSCRIPTION ... ENABLE.";
    return warning("subscriptions", name, problem, fix);
  });
}

function shortage(name: string, needed: number, problem: string): Finding {
  const fix = `Run "pg_replica config set ${name}=${needed}", and then "pg_replica restart --rolling --pending".`;
  return warning("resources", name, problem, fix);
}

function checkWorkers({ maxWorkers, parallelWorkers, otherWorkers, subscriptionWorkers }: ResourceUse): Finding[] {
  const permanent = otherWorkers + subscriptionWorkers;
  const needed = ownWorkers + Math.max(permanent, parallelWorkers);
  if (needed <= maxWorkers) return [];
  const users = ownWorkers + permanent > maxWorkers ? "the subscriptions and other extensions" : "max_parallel_workers";
  const problem = `pg_replica takes ${ownWorkers} of max_worker_processes = ${maxWorkers}, which leaves too few for ${users}`;
  return [shortage("max_worker_processes", needed, problem)];
}

function checkSlots({ maxSlots, inRecovery, slots }: ResourceUse, userSlots: number, otherNodes: number): Finding[] {
  const guards = slots.filter((name) => name === catalogGuard || name === walGuard).length;
  // Carrying slots takes both guards, on this node as soon as it is a standby.
  const own = otherNodes + (userSlots > 0 ? 2 : guards);
  const needed = userSlots + own + 1;
  if (needed <= maxSlots) return [];
  const prefix = `pg_replica needs ${own} of max_replication_slots = ${maxSlots}`;
  const missing = otherNodes - slots.filter(isMemberSlot).length;
  if (missing <= maxSlots - slots.length) {
    const problem = `${prefix}, which leaves too few for your ${userSlots} and for cloning a node`;
    return [shortage("max_replication_slots", needed, problem)];
  }
  const finding = shortage("max_replication_slots", needed, `${prefix}, and has no slot for some of the other nodes`);
  return [findingOf(inRecovery ? { cannotBePromoted: true } : {}, { ...finding, level: "error" })];
}

function checkSenders({ maxSenders }: ResourceUse, consumers: number, otherNodes: number): Finding[] {
  const own = otherNodes + cloneSenders;
  if (consumers + own <= maxSenders) return [];
  const problem =
    `pg_replica needs ${own} of max_wal_senders = ${maxSenders} for the other nodes and for cloning one` +
    (consumers === 0 ? "" : ", which leaves too few for your consumers");
  return [shortage("max_wal_senders", consumers + own, problem)];
}
