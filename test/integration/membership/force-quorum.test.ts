// Two of three hosts are lost permanently. force-quorum lets the third continue alone, and the others join it again.
// @long

import "../../support/features.js";
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { decodeState } from "../../../src/control/consensus/codec.js";
import { openRaftStorage, readMeta } from "../../../src/storage/index.js";
import type { Meta } from "../../../src/storage/types.js";
import { bundled } from "../../harness/bundled.js";
import { account, own } from "../../harness/installation.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectIdentical, expectOneWriterAtATime, expectRows, names, standing } from "../../support/checks.js";
import { command } from "../../support/commands.js";
import { waitUntilTrue } from "../../support/slots.js";

const { underLoad } = useCluster();

const deadlineMs = 60_000;
const former = "before-force-quorum";
const driver = await bundled(new URL("./force-quorum-driver.js", import.meta.url));

async function forceQuorum(cluster: DemoCluster, name: string, ...more: string[]) {
  return forceQuorumIn(cluster, cluster.node(name).pgdata, ...more);
}

async function forceQuorumIn(cluster: DemoCluster, pgdata: string, ...more: string[]) {
  const { code, out, err } = await command(
    cluster,
    ...["force-quorum", "-D", pgdata, "--bindir", cluster.bindir, ...more],
  );
  return { code, text: `${out}\n${err}` };
}

/** Killed right after that step. */
function killedAt(cluster: DemoCluster, pgdata: string, step: string): void {
  const input = { pgdata, bindir: cluster.bindir, account, killAt: step };
  const ran = spawnSync(process.execPath, [driver, JSON.stringify(input)], { cwd: "/", encoding: "utf8" });
  assert.equal(ran.signal, "SIGKILL", `${step}: ${ran.stdout}${ran.stderr}`);
}

/** The files of a stopped node that force-quorum reads, in a directory beside it. */
function scratchCopy(cluster: DemoCluster, pgdata: string): string {
  const scratch = join(cluster.directory, "scratch");
  rmSync(scratch, { recursive: true, force: true });
  rmSync(`${scratch}.new`, { recursive: true, force: true });
  mkdirSync(scratch, { mode: 0o700 });
  const left = new Set(["base", "pg_wal", "log"]);
  const entries = readdirSync(pgdata).filter((name) => !left.has(name));
  execFileSync("cp", ["-a", ...entries.map((name) => join(pgdata, name)), scratch]);
  own(scratch);
  return scratch;
}

async function expectRefounded(pgdata: string, oldCluster: string): Promise<Meta> {
  const dir = join(pgdata, "pg_replica");
  const meta = await readMeta(dir);
  assert(meta !== null && meta.clusterId !== oldCluster);
  assert.equal((await readMeta(join(dir, former)))?.clusterId, oldCluster);
  assert.equal(existsSync(`${dir}.new`), false);
  return meta;
}

/** Of a copy: opening the log writes to it, as whoever runs the tests. */
async function expectNewLog(pgdata: string, oldCluster: string, survivor: string): Promise<void> {
  const meta = await expectRefounded(pgdata, oldCluster);
  const dir = join(pgdata, "pg_replica");
  const storage = await openRaftStorage(dir);
  const { snapshot, entries } = storage.initial;
  await storage.close();
  const state = decodeState(snapshot.data);
  assert.deepEqual(
    [state.clusterId, state.members.map(({ name }) => name), state.superseded, entries, snapshot.config.voters],
    [meta.clusterId, [survivor], [oldCluster], [], [meta.raftId]],
  );
}

/** Started as it is, it is told by the survivor, keeps that, and takes no part in anything. */
async function expectSuperseded(name: string, readLog: () => Promise<string>): Promise<void> {
  await waitFor(
    `${name} to be told that its cluster was given up, and to know it at its next start`,
    async () => {
      const log = await readLog();
      const told = /which an operator replaced with cluster .* using force-quorum; this agent is stopping/;
      const kept =
        /the agent cannot start: .*replaced with cluster .* using force-quorum.*This node is no longer a member of either cluster\. Stop its server/;
      return (told.test(log) && kept.test(log)) || log.slice(-600);
    },
    deadlineMs,
  );
}

underLoad(
  "force-quorum replaces a cluster that has lost its majority, survives interruption, and admits the old nodes",
  async (cluster, load) => {
    const before = await standing(cluster);
    const [survivor, other] = names(cluster).filter((name) => name !== before.primary) as [string, string];
    const node = cluster.node(survivor);

    const subscribe = "CREATE SUBSCRIPTION inbound CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = false)";
    for (const sql of [subscribe, "ALTER SUBSCRIPTION inbound ENABLE"]) await ask(cluster, before.primary, sql);
    await waitUntilTrue(cluster, survivor, "EXISTS (SELECT FROM pg_subscription WHERE subenabled)");

    const running = await forceQuorum(cluster, survivor, "--yes");
    assert.equal(running.code, 2, running.text);
    assert.match(running.text, /a server is running in .*\nhint: Stop the server and its service/);

    await node.stopService();
    const alive = await forceQuorum(cluster, survivor, "--yes");
    assert.equal(alive.code, 2, alive.text);
    assert.match(alive.text, /and this node are a majority of 3 voters: the quorum is not lost/);

    await Promise.all([before.primary, other].map((name) => cluster.node(name).killHost()));
    const dry = await forceQuorum(cluster, survivor, "--dry-run");
    assert.equal(dry.code, 0, dry.text);
    assert.match(dry.text, new RegExp(`${survivor} will become the primary of a new single-node cluster`));
    const unconfirmed = await forceQuorum(cluster, survivor);
    assert.equal(unconfirmed.code, 2, unconfirmed.text);
    assert.match(unconfirmed.text, /cannot ask for confirmation/);
    assert.equal(existsSync(join(node.pgdata, "pg_replica", former)), false);

    const oldCluster = (await readMeta(join(node.pgdata, "pg_replica")))?.clusterId ?? "";
    for (const step of ["formatted", "persisted", "complete", "moved-away", "moved-in"]) {
      const scratch = scratchCopy(cluster, node.pgdata);
      killedAt(cluster, scratch, step);
      const again = await forceQuorumIn(cluster, scratch, "--yes");
      const isDone = step === "moved-in";
      assert.equal(again.code, isDone ? 2 : 0, `${step}: ${again.text}`);
      if (isDone) assert.match(again.text, /this node alone is a majority of 1 voter: the quorum is not lost/);
      await expectNewLog(scratch, oldCluster, survivor);
    }

    // Between its two moves, and started by somebody who does not know: it says what to do, and makes nothing of its own.
    killedAt(cluster, node.pgdata, "moved-away");
    node.startHost();
    await waitFor(
      "the half-made node to refuse",
      async () => /force-quorum was interrupted while updating .*run it again/.test(await node.logTail(60)),
      deadlineMs,
    );
    await node.stopService();
    const wouldFinish = await forceQuorum(cluster, survivor, "--dry-run");
    assert.match(wouldFinish.text, /would do: finish an interrupted run/);
    const done = await forceQuorum(cluster, survivor, "--yes");
    assert.equal(done.code, 0, done.text);
    assert.match(done.text, /finished an interrupted run/);
    assert.match(done.text, /Start this node.*token create.*Replace the credentials/s);
    await expectRefounded(node.pgdata, oldCluster);
    const sinceMs = performance.now();
    node.startHost();
    await load.waitForClient(sinceMs, before.primary);
    const view = await node.view();
    assert.deepEqual(
      view.members.map(({ name }) => name),
      [survivor],
    );
    assert.equal(view.history.filter(({ kind }) => kind === "forceQuorum").length, 1);
    assert.match(dry.text, /Any subscriptions are disabled/);
    assert.deepEqual(await ask(cluster, survivor, "SELECT subenabled FROM pg_subscription"), [{ subenabled: false }]);
    for (const sql of ["ALTER SUBSCRIPTION inbound SET (slot_name = NONE)", "DROP SUBSCRIPTION inbound"])
      await ask(cluster, survivor, sql);

    // Seen from another survivor: there is a successor, and a second one would be a second primary.
    const second = await forceQuorumIn(cluster, scratchCopy(cluster, cluster.node(other).pgdata), "--yes");
    assert.equal(second.code, 2, second.text);
    assert.match(
      second.text,
      new RegExp(`${survivor} is alive in cluster \\S+, which was created from this cluster's data`),
    );

    // The others come back as they were, both: a majority of the old cluster. It is over, and they are told.
    const backMs = performance.now();
    const logs = new Map<string, () => Promise<string>>();
    for (const name of [other, before.primary]) logs.set(name, await watchLog(cluster, name));
    for (const name of logs.keys()) cluster.node(name).startHost();
    for (const [name, log] of logs) await expectSuperseded(name, log);
    await load.waitForClient(performance.now(), before.primary);
    for (const name of [other, before.primary]) {
      const { acknowledged } = load.session(name);
      assert.deepEqual(acknowledged.filter(({ sentMs }) => sentMs >= backMs).length, 0, `${name} took a write`);
      await cluster.node(name).stopService();
      const refused = await forceQuorum(cluster, name, "--yes");
      assert.equal(refused.code, 2, refused.text);
      assert.match(refused.text, /replaced with cluster .* using force-quorum.*\nhint: Join that cluster/);
    }

    // A standby goes on from what it has; the old primary is none, and is copied.
    for (const name of [other, before.primary]) {
      const lost = cluster.node(name);
      const from = ["--from", `127.0.0.1:${node.raftPort}`, "--yes"];
      if (!existsSync(join(lost.pgdata, "standby.signal"))) {
        await lost.wipe();
        await cluster.join(name, survivor);
        continue;
      }
      await cluster.run(["join", ...cluster.nodeArguments(lost), ...from]);
      lost.startHost();
    }
    await cluster.waitForHealthy();
    await load.waitForClient(performance.now());
    await load.stop();
    expectOneWriterAtATime(load.acknowledged);
    expectRows(load, await expectIdentical(cluster, load.table), "unreplicated");
  },
);
