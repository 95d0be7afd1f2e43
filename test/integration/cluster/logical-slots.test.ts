// What becomes of a logical slot when the primary changes: kept in step from PostgreSQL 17 on, dropped with its server's
// primaryship before.
import assert from "node:assert/strict";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { ask, names, standing } from "./checks.js";
import { pgReplica } from "./commands.js";
import { useCluster } from "./scenario.js";

const { scenario } = useCluster({ settings: { wal_level: "logical" } });
const deadlineMs = 60_000;

interface Slot {
  name: string;
  failover: boolean;
  synced: boolean;
  confirmed: string;
}

/** Logical slots that outlive their session. Columns that an older server lacks read as false. */
const slotsSql = `
SELECT s.r ->> 'slot_name' AS name, coalesce((s.r ->> 'failover')::bool, false) AS failover,
  coalesce((s.r ->> 'synced')::bool, false) AS synced, s.r ->> 'confirmed_flush_lsn' AS confirmed
FROM (SELECT to_jsonb(p) AS r FROM pg_replication_slots p WHERE slot_type = 'logical' AND NOT temporary) s`;
const slots = (cluster: DemoCluster, node: string) => ask<Slot>(cluster, node, slotsSql);

/** As a subscriber: everything up to now, once. */
async function consume(cluster: DemoCluster, node: string): Promise<string[]> {
  const rows = await ask<{ data: string }>(
    cluster,
    node,
    "SELECT data FROM pg_logical_slot_get_changes('sub', NULL, NULL, 'skip-empty-xacts', '1', 'include-xids', '0')",
  );
  return rows.flatMap(({ data }) => /^table public\.changes: INSERT: n\[integer\]:(\d+)$/.exec(data)?.[1] ?? []);
}

const insert = (cluster: DemoCluster, node: string, from: number, to: number) =>
  ask(cluster, node, `INSERT INTO changes SELECT generate_series(${from}, ${to})`);
const numbers = (from: number, to: number) => Array.from({ length: to - from + 1 }, (_, at) => String(from + at));

async function major(cluster: DemoCluster): Promise<number> {
  const [row] = await ask<{ version: number }>(
    cluster,
    names(cluster)[0] ?? "",
    "SELECT current_setting('server_version_num')::int / 10000 AS version",
  );
  return row?.version ?? 0;
}

async function standbySlots(cluster: DemoCluster, node: string): Promise<string> {
  const [row] = await ask<{ value: string }>(
    cluster,
    node,
    "SELECT coalesce(current_setting('synchronized_standby_slots', true), '') AS value",
  );
  return row?.value ?? "";
}

/** Members' slots that are in use on the primary, as `synchronized_standby_slots` names them. */
async function streamingSlots(cluster: DemoCluster, primary: string): Promise<string> {
  const rows = await ask<{ slot_name: string }>(
    cluster,
    primary,
    "SELECT slot_name FROM pg_replication_slots WHERE active AND slot_name LIKE 'pg\\_replica\\_%' ORDER BY 1",
  );
  return rows.map((row) => row.slot_name).join(", ");
}

async function switchOver(cluster: DemoCluster, from: string, to: string): Promise<void> {
  const ran = await pgReplica(cluster, from, "switchover", "--candidate", to, "--yes");
  assert.equal(ran.code, 0, ran.err);
  await cluster.waitForHealthy();
}

/** Subscribes on the primary, and uses the slot until every standby has it too. */
async function makeFailoverSlot(cluster: DemoCluster, primary: string): Promise<void> {
  await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('sub', 'test_decoding', false, false, true)");
  const standbys = names(cluster).filter((name) => name !== primary);
  await cluster.waitFor(
    "the slot to be kept in step on every standby",
    async () => {
      // A standby takes it over when the primary's has moved past what the standby has.
      await withClient(serverConfig(cluster, cluster.node(primary)), (client) => client.query("CHECKPOINT"));
      await consume(cluster, primary);
      for (const standby of standbys) {
        const [slot] = await slots(cluster, standby);
        if (slot?.synced !== true) return `${standby} has ${JSON.stringify(slot ?? null)}`;
      }
      return true;
    },
    deadlineMs,
  );
}

async function goesOnAtTheNewPrimary(cluster: DemoCluster): Promise<void> {
  const { primary } = await standing(cluster);
  const [next = "", other = ""] = names(cluster).filter((name) => name !== primary);
  await ask(cluster, primary, "CREATE TABLE changes (n int)");
  await makeFailoverSlot(cluster, primary);

  const bothStream = async (node: string) => {
    const [wanted, have] = [await streamingSlots(cluster, node), await standbySlots(cluster, node)];
    return (wanted.split(", ").length === 2 && have === wanted) || `"${have}" is set, "${wanted}" stream`;
  };
  await cluster.waitFor("both standbys to be waited for", () => bothStream(primary), deadlineMs);

  await insert(cluster, primary, 1, 10);
  assert.deepEqual(await consume(cluster, primary), numbers(1, 10));
  const [{ confirmed } = { confirmed: "" }] = await slots(cluster, primary);
  await cluster.waitFor(
    "the standby's slot to be where the subscriber is",
    async () => {
      const [slot] = await slots(cluster, next);
      return slot?.confirmed === confirmed || `it is at ${slot?.confirmed}, the primary's at ${confirmed}`;
    },
    deadlineMs,
  );

  // A standby that is gone stops no subscriber for long.
  await cluster.node(other).killHost();
  await insert(cluster, primary, 11, 15);
  await cluster.waitFor(
    "the dead standby to be left out",
    async () => (await standbySlots(cluster, primary)) === (await streamingSlots(cluster, primary)),
    deadlineMs,
  );
  cluster.node(other).startHost();
  await cluster.waitForHealthy();

  await switchOver(cluster, primary, next);
  await insert(cluster, next, 16, 20);
  assert.deepEqual(await consume(cluster, next), numbers(11, 20), "nothing is missing and nothing comes twice");
  await cluster.waitFor("the new primary to wait for both standbys", () => bothStream(next), deadlineMs);
  await cluster.waitFor(
    "the old primary to wait for nobody: on a standby it would only stop a subscriber",
    async () => (await standbySlots(cluster, primary)) === "",
    deadlineMs,
  );
  await cluster.waitFor(
    "the old primary to keep the new one's slot",
    async () => {
      await consume(cluster, next);
      const [slot] = await slots(cluster, primary);
      return slot?.synced === true || JSON.stringify(slot ?? null);
    },
    deadlineMs,
  );
}

async function endsWithItsPrimary(cluster: DemoCluster): Promise<void> {
  const { primary } = await standing(cluster);
  const [next = ""] = names(cluster).filter((name) => name !== primary);
  const make = (node: string) =>
    ask(cluster, node, "SELECT pg_create_logical_replication_slot('sub', 'test_decoding')");
  await ask(cluster, primary, "CREATE TABLE changes (n int)");
  await make(primary);
  await insert(cluster, primary, 1, 10);
  assert.deepEqual(await consume(cluster, primary), numbers(1, 10));
  await switchOver(cluster, primary, next);
  assert.deepEqual(await slots(cluster, next), [], "the slot belongs to the server that it was made on");
  if ((await major(cluster)) < 16) {
    await cluster.waitFor(
      "what is left of it on the old primary to be dropped",
      async () => (await slots(cluster, primary)).length === 0,
      deadlineMs,
    );
  } else {
    assert.equal((await slots(cluster, primary)).length, 1, "PostgreSQL 16 decodes on standbys, and ends it itself");
  }
  await make(next);
  await insert(cluster, next, 11, 15);
  assert.deepEqual(await consume(cluster, next), numbers(11, 15));
}

scenario(
  "a logical slot goes over to the new primary where PostgreSQL can do that, and ends cleanly elsewhere",
  async (cluster) => ((await major(cluster)) >= 17 ? goesOnAtTheNewPrimary(cluster) : endsWithItsPrimary(cluster)),
);

scenario(
  "slots of the operator's own are named before a switchover, and where they are left after it",
  async (cluster) => {
    const { primary } = await standing(cluster);
    const next = names(cluster).find((name) => name !== primary) ?? "";
    await ask(cluster, primary, "SELECT pg_create_physical_replication_slot('backup', true)");
    await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('changes', 'test_decoding')");
    await cluster.waitFor(
      `${next} to name the slots of ${primary}`,
      async () => {
        const { err } = await pgReplica(cluster, next, "switchover", "--candidate", next, "--dry-run");
        return (
          new RegExp(`slots of ${primary} stay there, .*: backup \\(physical\\), changes \\(logical\\)`).test(err) ||
          err
        );
      },
      deadlineMs,
    );
    assert.match((await pgReplica(cluster, next, "explain")).out, /not on every standby, .*: backup \(physical\)/);

    await switchOver(cluster, primary, next);
    const explained = async () => (await pgReplica(cluster, next, "explain")).out;
    const drop = "SELECT pg_drop_replication_slot('backup')";
    await cluster.waitFor(
      `the slot that ${primary} keeps to be named`,
      async () =>
        ((text) => (text.includes(`${primary}: \n  Nobody uses`) && text.includes(drop)) || text)(await explained()),
      deadlineMs,
    );
    // Before 17 the agent drops it by itself; others are kept in step by the server.
    const left = (await slots(cluster, primary)).filter(({ name }) => name === "changes");
    for (const { name } of left) await ask(cluster, primary, `SELECT pg_drop_replication_slot('${name}')`);
    await ask(cluster, primary, drop);
    await cluster.waitFor(
      "nothing to be said of slots",
      async () => ((text) => !text.includes("replication slots") || text)(await explained()),
      deadlineMs,
    );
  },
);
