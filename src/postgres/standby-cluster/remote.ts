/** Queries a server outside the cluster, which may or may not run pg_replica. */

import type pg from "pg";
import { bracketed } from "../../control/diagnosis/view.js";
import type { TimelineHistory } from "../../control/standby-cluster/history.js";
import {
  type ClusterRole,
  clusterRoleSchema,
  NoAnswerError,
  type RemoteRole,
  type RemoteServer,
} from "../../control/standby-cluster/upstream.js";
import type { UpstreamFailover } from "../../control/state/standby.js";
import { architectureOf, machineSql } from "../../control/values/architecture.js";
import type { Lsn } from "../../control/values/lsn.js";
import { formatLsn, normalizeLsn, parseLsn } from "../../control/values/lsn.js";
import * as s from "../../control/values/schema.js";
import { oneRow, withConnection } from "../client/connection.js";
import { parseConninfo } from "../client/conninfo.js";
import { rewindFunctions } from "../client/replication-role.js";
import { historyForks, segmentOf, timelineName } from "../formats/wal-chain.js";
import { withoutUnreached } from "../wal/timeline-history.js";

export const remoteOptions = {
  application_name: "pg_replica agent",
  query_timeout: 3000,
  connectionTimeoutMillis: 3000,
};

/** Formats a connection string for one host as host:port. */
export function serverName(dsn: string): string {
  const parameters = parseConninfo(dsn);
  const host = parameters.get("host") || parameters.get("hostaddr") || "localhost";
  return `${bracketed(host)}:${parameters.get("port") || 5432}`;
}

export function parseHistory(timeline: number, text: string): TimelineHistory {
  const forks = historyForks(withoutUnreached(text));
  return { timeline, ancestors: forks.map((fork) => ({ timeline: fork.timeline, lsn: formatLsn(fork.lsn) })) };
}

const roleSql = "pg_replica.cluster_role()";

const factsSql = `
SELECT pg_is_in_recovery() AS recovery, current_user AS role, extract(epoch FROM pg_postmaster_start_time())::text AS started,
  current_setting('server_version_num')::int / 10000 AS major, current_setting('synchronous_standby_names') AS names,
  pg_size_bytes(current_setting('wal_segment_size'))::text AS segment, ${machineSql} AS machine,
  CASE WHEN pg_last_xact_replay_timestamp() > pg_postmaster_start_time() THEN pg_last_wal_replay_lsn() END AS followed,
  pg_has_role('pg_monitor', 'USAGE')
    ${rewindFunctions.map((signature) => `AND has_function_privilege('${signature}', 'EXECUTE')`).join(" ")} AS allowed,
  ARRAY(SELECT proname::text FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
    WHERE nspname = 'pg_replica' AND proname IN ('lease', 'cluster_role')) AS functions`;

type Facts = {
  recovery: boolean;
  role: string;
  started: string;
  major: number;
  names: string;
  segment: string;
  machine: string | null;
  /** The end of replay, if that included a commit which was made while this server was running. */
  followed: Lsn | null;
  allowed: boolean;
  functions: string[];
};

/** One connection serves both SQL and IDENTIFY_SYSTEM, the only source of a standby's timeline. It allows no parameters. */
export function inspectServer(dsn: string): Promise<RemoteServer> {
  return withConnection(dsn, { ...remoteOptions, replication: "database" }, async (client) => {
    const facts = await oneRow<Facts>(client, factsSql);
    if (!facts.allowed) {
      const functions = rewindFunctions.join(", ");
      throw new Error(`role "${facts.role}" needs pg_monitor and EXECUTE on ${functions}`);
    }
    const isFenced = facts.functions.includes("lease") && (await readFence(client));
    const cluster = facts.functions.includes("cluster_role") ? await readRole(client) : null;
    // Read last, so that a server that counts as writable is never seen on the timeline before its promotion.
    const system = await oneRow<{ systemid: string; timeline: string; xlogpos: Lsn }>(client, "IDENTIFY_SYSTEM");
    const timeline = Number(system.timeline);
    const wal = await oneRow<{ history: string | null; oldest: string }>(
      client,
      `SELECT encode(pg_read_binary_file('pg_wal/${timelineName(timeline)}.history', 0, 1048576, true), 'escape') AS history,
        (SELECT name FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$' ORDER BY substr(name, 9) COLLATE "C" LIMIT 1) AS oldest`,
    );
    const segmentBytes = BigInt(facts.segment);
    const failover = provenFailover(timeline, wal.history ?? "", facts);
    return {
      name: serverName(dsn),
      dsn,
      systemIdentifier: system.systemid,
      major: facts.major,
      ...(facts.machine && { architecture: architectureOf(facts.machine) }),
      inRecovery: facts.recovery,
      isWritable: !facts.recovery && !isFenced,
      waitsForAnyStandby: facts.names.includes("*"),
      cluster,
      history: { ...parseHistory(timeline, wal.history ?? ""), lsn: normalizeLsn(system.xlogpos) },
      ...(failover && { failover }),
      startedAt: facts.started,
      oldestLsn: formatLsn(segmentOf(wal.oldest, segmentBytes) * segmentBytes),
    };
  });
}

/** A restore replays only commits from before its start, or stops at a target. Crash recovery ends past the switch point. */
function provenFailover(timeline: number, history: string, { followed }: Facts): UpstreamFailover | undefined {
  const fork = parseHistory(timeline, history).ancestors.at(-1);
  if (!fork || followed === null || !history.trimEnd().endsWith("no recovery target specified")) return undefined;
  return parseLsn(followed) <= parseLsn(fork.lsn) ? { ...fork, to: timeline } : undefined;
}

async function readFence(client: pg.Client): Promise<boolean> {
  try {
    return (await oneRow<{ fenced: boolean }>(client, "SELECT fenced FROM pg_replica.lease()")).fenced;
  } catch (error) {
    // The extension can outlive its library, which is then missing or not preloaded.
    if (["55000", "58P01"].includes((error as pg.DatabaseError).code ?? "")) return false;
    throw error;
  }
}

/** Null if the agent does not answer. */
function readRole(client: pg.Client): Promise<ClusterRole | null> {
  return oneRow<{ cluster: unknown }>(client, `SELECT ${roleSql} AS cluster`).then(
    ({ cluster }) => s.parse(clusterRoleSchema, cluster),
    () => null,
  );
}

/** The errors of a server that lacks the schema, the function, the privilege or the library. */
const withoutRole: ReadonlySet<string> = new Set(["3F000", "42883", "42501", "58P01"]);

/** Needs one statement if the server runs pg_replica, because clients are waiting during a planned promotion. */
export function askRole(dsn: string): Promise<RemoteRole> {
  return withConnection(dsn, remoteOptions, async (client) => {
    const ask = (role: string) =>
      oneRow<{ recovery: boolean; cluster: unknown }>(
        client,
        `SELECT pg_is_in_recovery() AS recovery, ${role} AS cluster`,
      );
    let isAgentSilent = false;
    const { recovery, cluster } = await ask(roleSql).catch((error: pg.DatabaseError) => {
      isAgentSilent = !withoutRole.has(error.code ?? "");
      return ask("NULL").catch(({ message }: Error) => Promise.reject(new NoAnswerError(message)));
    });
    const role = cluster === null ? null : s.parse(clusterRoleSchema, cluster);
    return { name: serverName(dsn), inRecovery: recovery, cluster: role, isAgentSilent };
  });
}

const slotSql = `
SELECT slot_type AS type, active, wal_status IS NOT DISTINCT FROM 'lost' OR restart_lsn IS NULL AS useless,
  coalesce(restart_lsn < $2, false) AS behind
FROM pg_replication_slots WHERE slot_name = $1`;

/** @returns true if the slot was created */
export function keepSlot(dsn: string, name: string, lsn: Lsn | null): Promise<boolean> {
  return withConnection(dsn, remoteOptions, async (client) => {
    type Slot = { type: string; active: boolean; useless: boolean; behind: boolean };
    const [slot] = (await client.query<Slot>(slotSql, [name, lsn])).rows;
    if (slot !== undefined && (slot.type !== "physical" || slot.active)) {
      throw new Error(`replication slot "${name}" is in use by another client`);
    }
    if (slot?.useless) await client.query("SELECT pg_drop_replication_slot($1)", [name]);
    const isNew = slot === undefined || slot.useless;
    if (isNew) await client.query("SELECT pg_create_physical_replication_slot($1, true)", [name]);
    else if (slot.behind) await client.query("SELECT pg_replication_slot_advance($1, $2)", [name, lsn]);
    return isNew;
  });
}

export async function dropSlot(dsn: string, name: string): Promise<void> {
  await withConnection(dsn, remoteOptions, (client) => client.query("SELECT pg_drop_replication_slot($1)", [name]));
}
