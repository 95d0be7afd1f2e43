// Two servers and a witness: with either server gone the other two agree, in both modes.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";

const { cluster: running, underLoad } = useCluster({ names: ["a", "b"] });

const deadlineMs = 60_000;
const witness = { raftPort: 0, process: null as ChildProcess | null, said: "" };

function stateDir(cluster: DemoCluster): string {
  return join(cluster.directory, "w");
}

async function startWitness(cluster: DemoCluster): Promise<void> {
  if (witness.raftPort === 0) witness.raftPort = await freePort();
  const all = [...cluster.nodes, { name: "w", raftPort: witness.raftPort }];
  const child = cluster.spawn(
    [
      ...["witness", "--state-dir", stateDir(cluster), "--node-id", "w", "--raft-port", String(witness.raftPort)],
      ...["--peers", all.map(({ name, raftPort }) => `${name}=127.0.0.1:${raftPort}`).join(",")],
      ...["--listen-addresses", "127.0.0.1", "--http-port", "0", "--secret-file", cluster.secretFile],
    ],
    "pipe",
  );
  child.stderr?.on("data", (data: Buffer) => {
    witness.said += data.toString();
  });
  witness.process = child;
}

async function stopWitness(): Promise<number | null> {
  const child = witness.process;
  if (child === null) return null;
  const ended = new Promise<number | null>((resolve) => child.on("exit", (code) => resolve(code)));
  child.kill("SIGTERM");
  witness.process = null;
  return ended;
}

after(() => stopWitness());

async function expectVoter(cluster: DemoCluster): Promise<void> {
  await waitFor(
    "the witness to vote",
    async () => {
      const { members } = await cluster.node("a").view();
      const seen = members.find(({ name }) => name === "w");
      if (seen === undefined) return `it is no member; it said ${witness.said.slice(-500)}`;
      const isWell = seen.role === "witness" && seen.state === "running" && /voter|leader/.test(seen.raftRole);
      return isWell || `${seen.role}, ${seen.state}, ${seen.raftRole}`;
    },
    deadlineMs,
  );
}

/** In force and settled: until a larger set is settled, an election would need the primary's own position. */
async function expectList(cluster: DemoCluster, primary: string, wanted: RegExp): Promise<void> {
  await waitFor(
    `the list of ${primary} to be ${wanted}`,
    async () => {
      const sql = `SELECT concat_ws(' ', synchronous, current_setting('synchronous_standby_names'),
          (SELECT kind FROM pg_replica.history() WHERE kind LIKE '%SetChange' ORDER BY index DESC LIMIT 1)) AS seen
        FROM pg_replica.status()`;
      const [row] = await ask<{ seen: string }>(cluster, primary, sql);
      return wanted.test(row?.seen ?? "") || (row?.seen ?? "no answer");
    },
    deadlineMs,
  );
}

const other = (name: string) => (name === "a" ? "b" : "a");

underLoad("a witness votes, holds nothing, and shows itself as what it is", async (cluster) => {
  await startWitness(cluster);
  await expectVoter(cluster);
  const socket = join(stateDir(cluster), `.s.pg_replica.${witness.raftPort}`);
  const { out } = await command(cluster, "list", "--socket", socket);
  assert.match(out, new RegExp(`\\| w +\\| 127\\.0\\.0\\.1:${witness.raftPort} +\\| Witness +\\| running `));
  const uri = await pgReplica(cluster, "a", "uri");
  assert.doesNotMatch(uri.out, new RegExp(String(witness.raftPort)));
  const refused = await pgReplica(cluster, "a", "switchover", "--candidate", "w", "--yes");
  assert.equal(refused.code, 2);
  assert.match(refused.err, /w may not become primary: it is a witness/);
  assert.match(await readFile(join(stateDir(cluster), "meta"), "utf8"), /"nodeName":"w"/);
});

underLoad("asynchronous mode: the primary's host dies, the standby and the witness go on", async (cluster, load) => {
  const before = await standing(cluster);
  await cluster.node(before.primary).killHost();
  await load.waitForClient(performance.now(), before.primary);
  expectOnePromotion(before, await standing(cluster, [other(before.primary)]));
  cluster.node(before.primary).startHost();
  await settle(load, "unreplicated");
});

underLoad(
  "quorum mode: the set shrinks for a dead standby, and no row is lost with the primary",
  async (cluster, load) => {
    for (const name of names(cluster)) {
      await ask(cluster, name, "ALTER SYSTEM SET pg_replica.synchronous = 'quorum'");
      await ask(cluster, name, "SELECT pg_reload_conf()");
    }
    const before = await standing(cluster);
    const standby = other(before.primary);
    await expectList(cluster, before.primary, /^quorum ANY 1 \(pg_replica_\d+\) settleSetChange$/);
    await cluster.node(standby).killHost();
    await expectList(cluster, before.primary, /^quorum +settleSetChange$/);
    await load.waitForClient(performance.now());
    cluster.node(standby).startHost();
    await expectList(cluster, before.primary, /^quorum ANY 1 \(pg_replica_\d+\) settleSetChange$/);

    await cluster.node(before.primary).killHost();
    await load.waitForClient(performance.now(), before.primary);
    expectOnePromotion(before, await standing(cluster, [standby]));
    cluster.node(before.primary).startHost();
    await settle(load, "none");
  },
);

underLoad("a witness that is away costs nothing, and votes again when it is back", async (cluster, load) => {
  assert.equal(await stopWitness(), 0, witness.said);
  await load.waitForClient(performance.now());
  await startWitness(cluster);
  await expectVoter(cluster);
  assert.equal((await running().node("a").view()).members.filter(({ name }) => name === "w").length, 1);
  await settle(load, "none");
});
