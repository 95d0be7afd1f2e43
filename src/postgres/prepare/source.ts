/** Finds and verifies the server to rewind against or clone from. */

import { setTimeout as sleep } from "node:timers/promises";
import type pg from "pg";
import { describeError } from "../../control/errors.js";
import { whyUnexpectedSource } from "../../control/failover/lineage/lineage.js";
import { parseLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { compareTokens, parseToken } from "../../control/values/token.js";
import { isUnable, type Unable, unable, unableBecause } from "../../control/values/unable.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import { oneRow, withConnection } from "../client/connection.js";
import { ConninfoError, describeConninfo, expandHosts } from "../client/conninfo.js";
import { timelineName } from "../formats/wal-chain.js";
import { stallLimitOf } from "../os/stall-guard.js";
import type { Lineage } from "./divergence.js";
import { PrepareError } from "./errors.js";

/** A primary of this cluster, as last queried. */
export interface Source {
  readonly node: string;
  readonly dsn: string;
  /** The timeline of both its last checkpoint and its current WAL. */
  readonly timeline: number;
  /** OID to directory, on the source. */
  readonly tablespaces: ReadonlyMap<string, string>;
  /** Null if this is the promotion that the intent names; otherwise what has changed since. */
  readonly superseded: string | null;
  /** True for a node of a standby cluster, which can be cloned but not rewound to. */
  readonly isStandby?: boolean;
  /** An open connection that `connected` uses instead of making one. */
  readonly client?: pg.Client;
}

export interface SourceRequest {
  readonly intent: RejoinIntent;
  /** PostgreSQL's major version in PGDATA. */
  readonly major: number;
  readonly deadlineMs: number;
  /** True if the node has no usable data. A standby cluster may never have a primary for it to wait for. */
  readonly needsAnySource?: boolean;
  /** If set, only the server with this start time is accepted. */
  readonly startedAt?: string | undefined;
  /** A further condition. Returns why the server does not meet it, or null. */
  readonly check?: ((source: Source) => Promise<string | null>) | undefined;
  readonly log: (message: string) => void;
}

/** Time allowed for each query, because the source's host may vanish without closing the connection. */
const answerTimeoutMs = 60_000;
const checkpointPollMs = 1000;
const lockTimeoutMs = 2000;
const retryMs = 250;
const askTimeoutMs = 5000;
const inRecovery = "it is in recovery, not a primary";

/**
 * Waits until one of the intent's servers can be used. Nothing local is touched.
 * @throws PrepareError `PREPARE_SOURCE_NOT_READY` with the reason of each, when the deadline passes
 */
export async function findSource(request: SourceRequest): Promise<Source> {
  const deadline = performance.now() + request.deadlineMs;
  let told = "";
  for (;;) {
    const reasons: string[] = [];
    const found: Source[] = [];
    // A primary gets half of the time to appear, because it may allow a rewind.
    const needsAnySource = request.needsAnySource === true && performance.now() > deadline - request.deadlineMs / 2;
    for (const candidate of [request.intent.source, ...(request.intent.candidates ?? [])]) {
      for (const dsn of expandHosts(candidate.dsn)) {
        const answer = await examine(candidate.node, dsn, { ...request, needsAnySource });
        if (isUnable(answer)) reasons.push(`${candidate.node} (${describeConninfo(dsn)}): ${answer.why}`);
        else found.push(answer);
      }
      // Stop at the server that the intent names, which needs no comparison with others.
      if (found.some((source) => source.superseded === null)) break;
    }
    const best = found.sort(
      (a, b) => Number(a.superseded !== null) - Number(b.superseded !== null) || b.timeline - a.timeline,
    )[0];
    if (best !== undefined) return best;
    const message = `no source server is ready for the rejoin:\n  ${reasons.join("\n  ")}`;
    if (performance.now() >= deadline) {
      throw new PrepareError("PREPARE_SOURCE_NOT_READY", message);
    }
    if (message !== told) request.log(`waiting: ${message}`);
    told = message;
    await sleep(retryMs);
  }
}

/**
 * Makes the minimal check of `findSource`, so that callers do not stop a server needlessly. Returns null if a primary
 * answers.
 */
export async function whyNoPrimary(dsn: string): Promise<string | null> {
  const options = { application_name: "pg_replica check", query_timeout: askTimeoutMs };
  let why = "it has no address";
  for (const host of expandHosts(dsn)) {
    try {
      const ask = (client: pg.Client) =>
        oneRow<{ recovery: boolean }>(client, "SELECT pg_is_in_recovery() AS recovery");
      const { recovery } = await withConnection(host, options, ask);
      if (!recovery) return null;
      why = inRecovery;
    } catch (error) {
      why = describeError(error);
    }
  }
  return why;
}

async function examine(node: string, dsn: string, request: SourceRequest): Promise<Source | Unable> {
  try {
    const found = await connected({ dsn }, (client) => examineConnected(client, node, dsn, request));
    if (isUnable(found)) return found;
    const why = (await request.check?.(found)) ?? null;
    return why === null ? found : unable(why);
  } catch (error) {
    if (error instanceof ConninfoError) throw error;
    return unableBecause(error);
  }
}

async function examineConnected(
  client: pg.Client,
  node: string,
  dsn: string,
  request: SourceRequest,
): Promise<Source | Unable> {
  const { intent } = request;
  // Report a locked catalog instead of waiting for it with the local server down.
  await client.query(`SET lock_timeout = ${lockTimeoutMs}`);
  const facts = await oneRow<{ recovery: boolean; system: string; version: string; started: string }>(
    client,
    `SELECT pg_is_in_recovery() AS recovery, system_identifier::text AS system,
            extract(epoch FROM pg_postmaster_start_time())::text AS started,
            current_setting('server_version_num') AS version FROM pg_control_system()`,
  );
  if (facts.system !== intent.systemIdentifier) {
    return unable(
      `it belongs to another cluster: its system identifier is ${facts.system}, not ${intent.systemIdentifier}`,
    );
  }
  const major = Math.floor(Number(facts.version) / 10_000);
  if (major !== request.major)
    return unable(`it runs PostgreSQL ${major}, but this data directory is for version ${request.major}`);
  if ((request.startedAt ?? facts.started) !== facts.started)
    return unable("its WAL has not been compared with this node's since it started");
  if (facts.recovery) {
    const isNamed = intent.inStandbyCluster === true && intent.method === "rebuild" && node === intent.source.node;
    if (!isNamed && !(request.needsAnySource && (await isInStandbyCluster(client, intent)))) return unable(inRecovery);
    const superseded = isNamed ? null : "this standby cluster has no primary to rejoin from";
    return { node, dsn, timeline: 0, tablespaces: await readTablespaces(client), superseded, isStandby: true };
  }
  const unfit = intent.inStandbyCluster
    ? null
    : whyUnexpectedSource(parseToken(intent.token), await readMarker(client));
  if (unfit !== null) return unable(unfit);
  if (!(await hasCheckpointed(client))) {
    request.log(`waiting for the first checkpoint of ${node} since its promotion`);
    await forceCheckpoint(client, dsn, () => hasCheckpointed(client));
  }
  const { timeline } = await oneRow<{ timeline: number }>(
    client,
    "SELECT timeline_id AS timeline FROM pg_control_checkpoint()",
  );
  if (timeline < intent.timeline)
    return unable(`its checkpoint is on timeline ${timeline}, not yet on ${intent.timeline}`);
  return {
    node,
    dsn,
    timeline,
    tablespaces: await readTablespaces(client),
    superseded: whySuperseded(node, timeline, intent),
  };
}

/** True if the server's agent knows that this node's cluster is a standby cluster, and is not behind the intent. */
async function isInStandbyCluster(client: pg.Client, intent: RejoinIntent): Promise<boolean> {
  const exists = "SELECT FROM pg_proc WHERE oid = to_regprocedure('pg_replica.cluster_role()')";
  if ((await client.query(exists)).rows.length === 0) return false;
  const sql = `SELECT s.token FROM pg_replica.cluster_role() r, pg_replica.status() s
    WHERE r ->> 'role' = 'standby' AND r ->> 'clusterId' = $1`;
  const [row] = (await client.query<{ token: string }>(sql, [intent.clusterId])).rows;
  return row !== undefined && compareTokens(parseToken(row.token), parseToken(intent.token)) >= 0;
}

/** Leaves out the built-in and in-place tablespaces, whose locations are empty or relative. */
export async function readTablespaces(client: pg.Client): Promise<Source["tablespaces"]> {
  const { rows } = await client.query<{ oid: string; location: string }>(
    "SELECT oid::text AS oid, pg_tablespace_location(oid) AS location FROM pg_tablespace WHERE pg_tablespace_location(oid) LIKE '/%'",
  );
  return new Map(rows.map((row) => [row.oid, row.location]));
}

/**
 * True if the source has a checkpoint on its current timeline. Right after a promotion pg_control still shows the old
 * one, and pg_rewind would see no divergence. A further checkpoint would only cause needless writes.
 */
async function hasCheckpointed(client: pg.Client): Promise<boolean> {
  const sql = `SELECT pg_walfile_name(pg_current_wal_lsn()) LIKE lpad(upper(to_hex(timeline_id)), 8, '0') || '%' AS done
    FROM pg_control_checkpoint()`;
  return (await oneRow<{ done: boolean }>(client, sql)).done;
}

/**
 * Before version 15, CHECKPOINT requires a superuser. Starting a backup also forces an immediate checkpoint, and the
 * backup ends with the connection.
 */
const checkpointSql = `
SELECT CASE WHEN rolsuper OR current_setting('server_version_num')::int >= 150000 THEN 'CHECKPOINT'
            ELSE 'SELECT pg_start_backup(''pg_replica'', true, false)' END AS statement
FROM pg_roles WHERE rolname = current_user`;

/**
 * Returns a row while the checkpointer computes or waits for storage. SQL cannot tell slow storage from stuck storage,
 * but the source's agent can, and then replaces its server.
 */
const checkpointerWorksSql =
  "SELECT FROM pg_stat_activity WHERE backend_type = 'checkpointer' AND coalesce(wait_event_type, 'IO') = 'IO'";

/**
 * Waits for a fast checkpoint, which takes a long time on a large server, as long as the checkpointer computes or waits for storage.
 * @param isEnough ends the wait early. The request also hurries a running checkpoint, and would then wait for a second one.
 */
export async function forceCheckpoint(client: pg.Client, dsn: string, isEnough: () => Promise<boolean>): Promise<void> {
  const { statement } = await oneRow<{ statement: string }>(client, checkpointSql);
  const limitMs = stallLimitOf({});
  await withConnection(dsn, { application_name: "pg_replica prepare" }, async (requester) => {
    const written = requester.query(statement).then(() => true);
    for (let idleMs = 0; limitMs === 0 || idleMs < limitMs;) {
      if ((await Promise.race([written, sleep(checkpointPollMs, false, { ref: false })])) || (await isEnough())) return;
      idleMs = (await client.query(checkpointerWorksSql)).rows.length > 0 ? 0 : idleMs + checkpointPollMs;
    }
    throw new Error(`its checkpoint has made no progress for ${limitMs / 1000} s`);
  });
}

/**
 * Returns the newest promotion in the source's data, or null if there is none or it was never a primary of this
 * cluster.
 */
async function readMarker(client: pg.Client): Promise<Token | null> {
  const { present } = await oneRow<{ present: boolean }>(
    client,
    "SELECT to_regclass('pg_replica.token') IS NOT NULL AS present",
  );
  if (!present) return null;
  const { rows } = await client.query<{ token: string }>("SELECT term || '.' || index AS token FROM pg_replica.token");
  return rows[0] === undefined ? null : parseToken(rows[0].token);
}

/**
 * Returns how the source differs from the promotion that the agent verified, or null. On another server or a later
 * timeline, the same timeline number may belong to a different promotion.
 */
function whySuperseded(node: string, timeline: number, intent: RejoinIntent): string | null {
  if (timeline !== intent.timeline) return `the cluster has moved on from timeline ${intent.timeline} to ${timeline}`;
  if (node !== intent.source.node) return `the primary is ${node} now, not ${intent.source.node}`;
  return null;
}

/** Whether there is an entry of this name in a tablespace of the source. */
export async function seesInSpace(source: Source, name: string): Promise<boolean> {
  const sql =
    "SELECT EXISTS (SELECT FROM pg_tablespace WHERE (pg_stat_file('pg_tblspc/' || oid || '/' || $1, true)).isdir) AS seen";
  return connected(source, async (client) => (await oneRow<{ seen: boolean }>(client, sql, [name])).seen);
}

/** Returns the source's WAL file names, history file and current position. */
export async function readSourceWal(source: Source): Promise<SourceWal> {
  return connected(source, (client) => readWalOf(client, source.timeline));
}

/** Reads the timeline history by replication commands, which need no grants and also work on a standby. */
export function readSourceLineage({ dsn }: Pick<Source, "dsn">): Promise<Lineage> {
  const options = { application_name: "pg_replica prepare", query_timeout: answerTimeoutMs, replication: "true" };
  return withConnection(dsn, options, async (client) => {
    const timeline = Number((await oneRow<{ timeline: string }>(client, "IDENTIFY_SYSTEM")).timeline);
    if (timeline === 1) return { timeline, history: "" };
    // PostgreSQL 13 declares the content as bytea.
    const { content } = await oneRow<{ content: string | Buffer }>(client, `TIMELINE_HISTORY ${timeline}`);
    return { timeline, history: String(content) };
  });
}

export interface SourceWal {
  readonly files: ReadonlySet<string>;
  readonly history: string;
  readonly currentLsn: bigint;
}

/** Like `readSourceWal`, on an existing connection. */
export async function readWalOf(client: pg.Client, timeline: number): Promise<SourceWal> {
  const files = await client.query<{ name: string }>("SELECT name FROM pg_ls_waldir()");
  const { history } = await oneRow<{ history: string | null }>(
    client,
    "SELECT convert_from(pg_read_binary_file($1, 0, 1048576, true), 'SQL_ASCII') AS history",
    [`pg_wal/${timelineName(timeline)}.history`],
  );
  const { lsn } = await oneRow<{ lsn: string }>(client, "SELECT pg_current_wal_lsn()::text AS lsn");
  const names = new Set(files.rows.map((row) => row.name));
  return { files: names, history: history ?? "", currentLsn: parseLsn(lsn) };
}

export function connected<T>(
  source: Pick<Source, "dsn" | "client">,
  use: (client: pg.Client) => Promise<T>,
): Promise<T> {
  if (source.client !== undefined) return use(source.client);
  return withConnection(source.dsn, { application_name: "pg_replica prepare", query_timeout: answerTimeoutMs }, use);
}
