// One node's disk loses its newest WAL, while a standby lags and the other agents are late.

import { readdirSync, readFileSync, rmSync, statSync, truncateSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import type { Random } from "../../simulation/engine/random.js";
import { walLossKinds } from "../../simulation/world/postgres/wal-loss.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { parseLsn } from "../../src/control/values/lsn.js";
import { isSegmentName, segmentName } from "../../src/postgres/formats/wal-chain.js";
import { waitFor } from "../harness/wait.js";
import { signal } from "../signal.js";
import { ask, standing } from "../support/checks.js";
import { pgReplica } from "../support/commands.js";
import { freeze, freezeHost } from "../support/freeze.js";

/** Well below the 10 s after which an election gives a silent standby up, which would be a second failure. */
const longestLatenessMs = 3000;
const recoveryMs = 120_000;

/** A place in the WAL files. */
interface Offset {
  readonly segment: string;
  readonly bytes: number;
}

/** The server crashes with the loss, so that no disk is still bad in the next round. */
export async function loseWal(cluster: DemoCluster, node: DemoNode, lastsMs: number, random: Random): Promise<void> {
  const { primary, timeline } = await standing(cluster);
  const standbys = cluster.nodes.filter((one) => one !== node && one.name !== primary);
  const lagging = random.pick(standbys);
  // Without a switch, the newest segment usually has the last checkpoint.
  if (random.chance(0.8)) await ask(cluster, primary, "SELECT pg_switch_wal()");
  const sender = await senderTo(cluster, primary, lagging);
  const senders = await ask<{ pid: number }>(cluster, primary, "SELECT pid FROM pg_stat_replication");
  const thawSender = freeze(sender);
  const from = await endOfWal(cluster, primary, timeline);
  await delay(random.between(100, 1500));

  const logBytes = statSync(node.logFile).size;
  const late = node.name === primary ? standbys.filter((one) => one !== lagging && random.chance(0.8)) : [];
  const thawAgents = late.flatMap((one) => one.agentPid() ?? []).map(freeze);
  const thawHost = freezeHost(node);
  const how = random.pick(walLossKinds);
  damage(join(node.pgdata, "pg_wal"), from, how);
  const keepsAgent = random.chance(0.6);
  console.error(`  the WAL of ${node.name} is ${how}, and its ${keepsAgent ? "postmaster" : "host"} is killed`);
  // A sender would still read the lost WAL from its open file. Or it would send zeros, which a standby confirms unchecked. No
  // disk then has what was confirmed, and the election rightly waits for an operator.
  if (node.name === primary) for (const { pid } of senders) signal(pid, "SIGKILL");
  if (keepsAgent) node.killPostmaster();
  else await node.killHost();
  thawHost();
  thawSender();
  await Promise.all([
    delay(random.between(0, longestLatenessMs)).then(() => thawAgents.map((thaw) => thaw())),
    keepsAgent || delay(lastsMs).then(() => node.startHost()),
  ]);
  await reinitIfUnableToStart(cluster, node, logBytes);
}

async function senderTo(cluster: DemoCluster, primary: string, standby: DemoNode): Promise<number> {
  return waitFor(`${primary} to send WAL to ${standby.name}`, async () => {
    const [receiver] = await ask<{ slot: string }>(
      cluster,
      standby.name,
      "SELECT slot_name AS slot FROM pg_stat_wal_receiver",
    );
    const sql = `SELECT active_pid AS pid FROM pg_replication_slots WHERE slot_name = '${receiver?.slot}' AND active`;
    return (await ask<{ pid: number }>(cluster, primary, sql))[0]?.pid;
  });
}

async function endOfWal(cluster: DemoCluster, primary: string, timeline: number): Promise<Offset> {
  const sql = "SELECT pg_current_wal_flush_lsn() AS lsn, pg_size_bytes(current_setting('wal_segment_size')) AS size";
  const [row] = await ask<{ lsn: string; size: string }>(cluster, primary, sql);
  if (row === undefined) throw new Error(`node ${primary} has no WAL position`);
  const [position, size] = [parseLsn(row.lsn), BigInt(row.size)];
  return { segment: segmentName(timeline, position / size, size), bytes: Number(position % size) };
}

/** A removal takes the whole segment. Later segments get the same treatment from their start. */
function damage(directory: string, from: Offset, how: (typeof walLossKinds)[number]): void {
  for (const name of readdirSync(directory).filter((one) => isSegmentName(one) && one >= from.segment)) {
    const path = join(directory, name);
    const { size } = statSync(path);
    if (how === "removed") rmSync(path);
    else truncateSync(path, name === from.segment ? from.bytes : 0);
    if (how === "zeroed") truncateSync(path, size);
  }
}

/** PostgreSQL cannot start without its last checkpoint, and an operator must then ask for a new copy. */
async function reinitIfUnableToStart(cluster: DemoCluster, node: DemoNode, logBytes: number): Promise<void> {
  const isBack = async () => {
    const log = readFileSync(node.logFile).subarray(logBytes).toString();
    if (!log.includes("could not locate a valid checkpoint record")) {
      return (await ask(cluster, node.name, "SELECT 1")).length > 0;
    }
    const { primary } = await standing(cluster);
    const { code, err } = await pgReplica(cluster, primary, "reinit", node.name, "--yes");
    if (code === 0) console.error(`  ${node.name} has lost its last checkpoint, and is re-cloned by hand`);
    return code === 0 || err;
  };
  await waitFor(`${node.name} to start, or to accept reinit`, isBack, recoveryMs, 500);
}
