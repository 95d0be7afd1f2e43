// Two servers and a witness survive the loss of either server, in both modes.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";
import { freezeServer } from "../../support/freeze.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { waitUntilTrue } from "../../support/slots.js";

const { underLoad } = useCluster({ names: ["a", "b"], settings: { "pg_replica.synchronous": "async" } });

const deadlineMs = 60_000;
const witness = { raftPort: 0, process: null as ChildProcess | null, reported: "" };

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
    witness.reported += data.toString();
  });
  witness.process = child;
}

async function stopWitness(): Promise<number | null> {
  const child = witness.process;
  if (child === null) return null;
  assert.deepEqual([child.exitCode, child.signalCode], [null, null], witness.reported);
  const ended = new Promise<number | null>((resolve) => child.on("exit", (code) => resolve(code)));
  child.kill("SIGTERM");
  witness.process = null;
  return ended;
}

async function expectVoter(cluster: DemoCluster): Promise<void> {
  await waitFor(
    "the witness to vote",
    async () => {
      const { members } = await cluster.node("a").view();
      const seen = members.find(({ name }) => name === "w");
      if (seen === undefined) return `it is not a member; it reported ${witness.reported.slice(-500)}`;
      const isWell = seen.role === "witness" && seen.state === "running" && /voter|leader/.test(seen.raftRole);
      return isWell || `${seen.role}, ${seen.state}, ${seen.raftRole}`;
    },
    deadlineMs,
  );
}

const other = (name: string) => (name === "a" ? "b" : "a");

underLoad("a witness votes, is listed as a witness, and cannot be promoted", async (cluster) => {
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

underLoad(
  "asynchronous mode: the standby and the witness fail over when the primary's host dies",
  async (cluster, load) => {
    const before = await standing(cluster);
    await waitUntilTrue(cluster, other(before.primary), `to_regclass('${load.table}') IS NOT NULL`);
    await cluster.node(before.primary).killHost();
    await load.waitForNewPrimary(before);
    expectOnePromotion(before, await standing(cluster, [other(before.primary)]));
    cluster.node(before.primary).startHost();
    await settle(load, "unreplicated");
  },
);

underLoad("quorum mode: the set shrinks when the standby dies, and a failover loses no row", async (cluster, load) => {
  for (const name of names(cluster)) {
    await ask(cluster, name, "ALTER SYSTEM SET pg_replica.synchronous = 'quorum'");
    await ask(cluster, name, "SELECT pg_reload_conf()");
  }
  const before = await standing(cluster);
  const standby = other(before.primary);
  await waitForQuorumSet(cluster, 1, 1);
  await cluster.node(standby).killHost();
  await waitForQuorumSet(cluster, 0, 0);
  await load.waitForClient(performance.now());
  cluster.node(standby).startHost();
  await waitForQuorumSet(cluster, 1, 1);

  await cluster.node(before.primary).killHost();
  await load.waitForNewPrimary(before);
  expectOnePromotion(before, await standing(cluster, [standby]));
  cluster.node(before.primary).startHost();
  await settle(load, "none");
});

underLoad("quorum mode: writes continue while the standby's server hangs and its agent runs", async (cluster, load) => {
  const before = await standing(cluster);
  const standby = other(before.primary);
  await waitForQuorumSet(cluster, 1, 1);
  const thaw = freezeServer(cluster.node(standby));
  try {
    await load.waitForSession(before.primary, performance.now());
    const { syncSet, members } = await cluster.node(before.primary).view();
    assert.equal(syncSet?.acks, 0);
    assert.match(members.find(({ name }) => name === standby)?.problem ?? "", /its WAL receiver is stopped/);
  } finally {
    thaw();
  }
  await waitForQuorumSet(cluster, 1, 1);
  await settle(load, "none");
});

underLoad("writes continue while the witness is stopped, and it votes again after a restart", async (cluster, load) => {
  assert.equal(await stopWitness(), 0, witness.reported);
  await load.waitForClient(performance.now());
  await startWitness(cluster);
  await expectVoter(cluster);
  assert.equal((await cluster.node("a").view()).members.filter(({ name }) => name === "w").length, 1);
  await settle(load, "none");
});
