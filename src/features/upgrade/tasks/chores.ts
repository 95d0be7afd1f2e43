/** The work on the new primary after an upgrade. A failure here is left to the operator, because the upgrade stands. */
import { describeError } from "../../../control/errors.js";
import { checkStaleIndexes } from "../../../postgres/checks/stale-indexes.js";
import { LiveServer } from "./live-server.js";
import type { Chores, LiveNode } from "./types.js";

/** Version 18 carries statistics over, except extended ones. */
const unanalyzedSql = `
SELECT c.oid::regclass::text AS name FROM pg_class c
 WHERE relkind IN ('r', 'm', 'p') AND c.oid >= 16384 AND relpersistence <> 't' AND ($1
    OR NOT EXISTS (SELECT FROM pg_statistic WHERE starelid = c.oid) OR EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = c.oid))
 ORDER BY relkind = 'p', pg_relation_size(c.oid) DESC`;

/** Gives the planner rough statistics for as many tables as `limitMs` allows, the largest of each database first. */
export async function analyzeRoughly(node: LiveNode, limitMs: number, signal?: AbortSignal): Promise<void> {
  const untilMs = performance.now() + limitMs;
  const leftMs = () => Math.ceil(untilMs - performance.now());
  const server = await LiveServer.open(node, signal);
  const analyze = (database: string) =>
    server.session(database, async (client) => {
      await client.query("SET default_statistics_target = 1; SET vacuum_cost_delay = 0");
      for (const { name } of (await client.query<{ name: string }>(unanalyzedSql, [true])).rows) {
        if (leftMs() <= 0) return;
        await client.query(`SET statement_timeout = ${Math.max(1, leftMs())}; ANALYZE ${name}`);
      }
    });
  const queue = (await server.databases()).filter((name) => name !== "template1").values();
  const drain = async () => {
    // The full pass reports whatever fails.
    for (const database of queue) if (leftMs() > 0) await analyze(database).catch(() => undefined);
  };
  await Promise.all([drain(), drain(), drain(), drain()]);
}

/** These go into the replicated log. */
const mostWarnings = 10;

/** @param isAll false to skip the tables whose statistics pg_upgrade has carried over */
export async function analyzeFully(node: LiveNode, isAll: boolean, signal?: AbortSignal): Promise<Chores> {
  const server = await LiveServer.open(node, signal);
  const warnings: string[] = [];
  let count = 0;
  for (const database of await server.databases()) {
    await server.session(database, async (client) => {
      for (const { name } of (await client.query<{ name: string }>(unanalyzedSql, [isAll])).rows) {
        signal?.throwIfAborted();
        await client.query(`ANALYZE ${name}`).then(
          () => count++,
          (error) => warnings.push(`could not analyze ${name} in database "${database}": ${describeError(error)}`),
        );
      }
    });
  }
  return {
    messages: [`analyzed ${count} ${count === 1 ? "table" : "tables"}`],
    warnings: warnings.slice(0, mostWarnings),
  };
}

/**
 * An extension's script runs with the caller's rights, and uses objects that the extension's owner may have changed. So we update
 * an ordinary role's extension only if it is trusted, in which case its owner could run the same script as a superuser.
 */
const outdatedSql = `
SELECT quote_ident(a.name) AS name, default_version AS version, rolname AS owner,
       rolsuper OR (v.superuser AND v.trusted) IS TRUE AS "isSafe"
  FROM pg_available_extensions a JOIN pg_extension e ON extname = a.name JOIN pg_roles r ON r.oid = extowner
  LEFT JOIN pg_available_extension_versions v ON v.name = a.name AND v.version = default_version
 WHERE installed_version <> default_version ORDER BY 1`;

type OutdatedExtension = { name: string; version: string; owner: string; isSafe: boolean };

/** Does what the script that pg_upgrade writes would do, and names what is left to rebuild. */
export async function updateExtensions(node: LiveNode, signal?: AbortSignal): Promise<Chores> {
  const server = await LiveServer.open(node, signal);
  const updated = new Set<string>();
  const warnings: string[] = [];
  for (const database of await server.databases()) {
    await server.session(database, async (client) => {
      // Clients queue behind a lock that the update waits for.
      await client.query("SET lock_timeout = '2s'");
      for (const { name, version, owner, isSafe } of (await client.query<OutdatedExtension>(outdatedSql)).rows) {
        const statement = `ALTER EXTENSION ${name} UPDATE`;
        if (!isSafe) {
          warnings.push(`log in to database "${database}" as the extension's owner "${owner}", and run "${statement}"`);
          continue;
        }
        await client.query(statement).then(
          () => updated.add(`updated extension ${name} to ${version}`),
          (error) =>
            warnings.push(`run "${statement}" in database "${database}", which failed: ${describeError(error)}`),
        );
      }
    });
  }
  const reminders = (await checkStaleIndexes(node.pgdata)).map(({ problem, fix }) => `${problem}. ${fix}`);
  return { messages: [...updated, ...reminders], warnings: warnings.slice(0, mostWarnings) };
}
