// One node's disk loses WAL, while standbys lag, streams reconnect, the power fails or a recovery is slow.
// No other disk is bad, and the nodes with a good copy stay in reach, so the round excuses no loss and needs no operator.
import assert from "node:assert/strict";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import type { Random } from "../../../simulation/engine/random.js";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { parseLsn } from "../../../src/control/values/lsn.js";
import { segmentName } from "../../../src/postgres/formats/wal-chain.js";
import { titleOf } from "../../../src/postgres/os/processes.js";
import { childPids } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { PowerDisk } from "../../lab/power-disk.js";
import { signal } from "../../signal.js";
import { ask, names, standbysBehind, standing } from "../../support/checks.js";
import { freeze, freezeHost } from "../../support/freeze.js";
import { cutPower, restartAfter } from "../power.js";
import type { Lab, Stage } from "../stage.js";
import { damageWal, flush, type Offset } from "./damage.js";
import { describeWalLoss, planWalLoss, type WalLossPlan } from "./plan.js";

const recoveryMs = 120_000;

/** The server crashes after the loss, so that no disk is still bad in the next round. */
export async function loseWal(stage: Stage, victim: DemoNode, random: Random): Promise<void> {
  const { cluster } = stage;
  const { primary, timeline } = await standing(cluster);
  const plan = planWalLoss(random, {
    nodes: names(cluster),
    primary,
    victim: victim.name,
    canLosePower: stage.lab?.disks.get(victim.name) instanceof PowerDisk,
    isAsync: stage.mode.usual === "async",
  });
  console.error(`  ${describeWalLoss(plan)}`);
  await checkpointBeforeDamage(cluster, primary, plan);
  const senders = await sendersOf(cluster, primary);
  const thawSenders = plan.lagging.map((name) => freeze(senders.get(name) ?? assert.fail(`${name} has no sender`)));
  const from = await endOfWal(cluster, victim.name, timeline);
  await writeAheadOfLoss(stage, primary, plan);
  const end = await endOfWal(cluster, victim.name, timeline);

  const thawHost = freezeHost(victim);
  damageWal(join(victim.pgdata, "pg_wal"), plan.damage, from, end);
  if (plan.reconnectsMs !== null) {
    for (const pid of senders.values()) signal(pid, "SIGTERM");
    for (const thaw of [thawHost, ...thawSenders]) thaw();
    await delay(plan.reconnectsMs);
  }
  await crash(stage, plan, () => {
    for (const thaw of [thawHost, ...thawSenders]) thaw();
  });
}

/** Recovery restores every page that has changed since the last checkpoint, so only an older page can stay ahead of the WAL. */
async function checkpointBeforeDamage(cluster: DemoCluster, primary: string, plan: WalLossPlan): Promise<void> {
  await ask(cluster, primary, "CHECKPOINT");
  // A removal and a hole take the start of the segment too.
  await ask(cluster, primary, "SELECT pg_switch_wal()");
  await waitFor(
    `${plan.victim} to replay the checkpoint`,
    async () => plan.victim === primary || (await standbysBehind(cluster)) || true,
    recoveryMs,
    200,
  );
}

/** Lets the WAL grow that the victim is about to lose, and makes the victim write the pages and the checkpoint of the plan. */
async function writeAheadOfLoss({ cluster, uncommitted }: Stage, primary: string, plan: WalLossPlan): Promise<void> {
  const [file] = await Promise.all([
    plan.writesPages ? uncommitted?.writeReservedTable(primary) : undefined,
    delay(plan.growsMs),
  ]);
  if (plan.losesCheckpoint) await ask(cluster, primary, "CHECKPOINT");
  // On a standby, this writes every page that has been replayed.
  if (plan.victim !== primary && (plan.writesPages || plan.losesCheckpoint))
    await ask(cluster, plan.victim, "CHECKPOINT");
  if (file !== undefined) flush(join(cluster.node(plan.victim).pgdata, file));
}

/** Resolves when every node has been started again, and every recovery continues. */
async function crash(stage: Stage, plan: WalLossPlan, thaw: () => void): Promise<void> {
  const { cluster } = stage;
  const victim = cluster.node(plan.victim);
  const isRestarted = (node: DemoNode) => node === victim || plan.crash === "allLosePower";
  const pauses = plan.slow
    .map((name) => cluster.node(name))
    .map((node) => pauseRecovery(node, isRestarted(node) ? startupProcessOf(node) : undefined, plan.slowMs));
  const lab = () => stage.lab ?? assert.fail("power failures need network namespaces");
  const crashes = {
    postmasterDies: async () => {
      // The damage may have stopped the server already.
      if (victim.postmasterPid() !== null) victim.killPostmaster();
      thaw();
    },
    hostDies: async () => {
      await victim.killHost();
      thaw();
      await delay(plan.offMs);
      victim.startHost();
    },
    powerFails: async () => {
      cutPower(lab(), [victim]);
      // The victim's processes must stay frozen.
      await restartAfter(lab(), victim, plan.offMs).finally(thaw);
    },
    allLosePower: () => failAllPower(stage, lab(), plan),
  };
  await Promise.all([crashes[plan.crash](), ...pauses]);
}

/** The victim returns last, because a cluster that cannot reach the good copies may decide without them. */
async function failAllPower({ cluster, hosts }: Stage, lab: Lab, plan: WalLossPlan): Promise<void> {
  const victim = cluster.node(plan.victim);
  cutPower(lab, hosts);
  await Promise.all(hosts.filter((host) => host !== victim).map((host) => restartAfter(lab, host, 0)));
  for (const name of plan.holders) {
    await waitFor(`the agent of ${name} to answer`, () => cluster.node(name).view(), recoveryMs, 100);
  }
  await restartAfter(lab, victim, plan.offMs);
}

/** @param former the startup process that the crash ends */
async function pauseRecovery(node: DemoNode, former: number | undefined, lastsMs: number): Promise<void> {
  const find = () => {
    const pid = startupProcessOf(node);
    return pid !== former && pid;
  };
  const thaw = freeze(await waitFor(`${node.name} to begin its recovery`, find, recoveryMs, 10));
  await delay(lastsMs);
  thaw();
}

function startupProcessOf(node: DemoNode): number | undefined {
  return childPids(node.postmasterPid() ?? 0).find((pid) => /^postgres: (\S+: )?startup\b/.test(titleOf(pid)));
}

/** Returns the process that sends WAL to each standby. */
async function sendersOf(cluster: DemoCluster, primary: string): Promise<Map<string, number>> {
  const senders = new Map<string, number>();
  for (const standby of names(cluster).filter((name) => name !== primary)) {
    const find = async () => {
      const [receiver] = await ask<{ slot: string }>(
        cluster,
        standby,
        "SELECT slot_name AS slot FROM pg_stat_wal_receiver",
      );
      const sql = `SELECT active_pid AS pid FROM pg_replication_slots WHERE slot_name = '${receiver?.slot}' AND active`;
      return (await ask<{ pid: number }>(cluster, primary, sql))[0]?.pid;
    };
    senders.set(standby, await waitFor(`${primary} to send WAL to ${standby}`, find));
  }
  return senders;
}

/** Returns the position up to which the node has flushed its WAL. */
async function endOfWal(cluster: DemoCluster, node: string, timeline: number): Promise<Offset> {
  const sql = `
    SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn() ELSE pg_current_wal_flush_lsn() END AS lsn,
           pg_size_bytes(current_setting('wal_segment_size')) AS size`;
  const [row] = await ask<{ lsn: string; size: string }>(cluster, node, sql);
  if (row === undefined) throw new Error(`node ${node} has no WAL position`);
  const [position, size] = [parseLsn(row.lsn), BigInt(row.size)];
  return { segment: segmentName(timeline, position / size, size), bytes: Number(position % size) };
}
