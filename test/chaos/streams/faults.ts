// Sequences of faults that put slots, subscriptions and the archive at risk.

import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import type { Random } from "../../../simulation/engine/random.js";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { describeError } from "../../../src/control/errors.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";
import { ask, expectStreaming, names } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { freeze } from "../../support/freeze.js";
import type { ChaosOptions } from "../options.js";
import { type Archive, completeSegment } from "./archive.js";
import { segmentBytes } from "./archive-files.js";
import { runClusterTool } from "./plain-server.js";
import type { StreamFaultName } from "./plan.js";
import { onPrimary } from "./tables.js";

interface Scene {
  readonly cluster: DemoCluster;
  readonly archive: Archive;
  readonly primary: DemoNode;
  readonly standby: DemoNode;
  readonly random: Random;
  readonly leaseMs: number;
  readonly healMs: number;
}

/** A node that has just rejoined is refused as a candidate until it has the slots. */
const refusedMs = 20_000;
/** Puts a consumer well past the switch point. */
const unreplicatedBytes = 300_000;
/** After this long, an asynchronous primary sends its consumers what no standby has. */
const consumersWaitMs = 10_000;
const keptSegments = 4;
const physicalSenders = "pg_replication_slots WHERE slot_type = 'physical' AND active";

export async function inflictStreamFault(
  cluster: DemoCluster,
  archive: Archive,
  fault: StreamFaultName,
  random: Random,
  { leaseMs, healMs }: ChaosOptions,
): Promise<void> {
  const primary = await cluster.waitForPrimary(names(cluster));
  const standby = random.pick(cluster.nodes.filter((node) => node !== primary));
  console.error(`  primary ${primary.name}, standby ${standby.name}`);
  await faults[fault]({ cluster, archive, primary, standby, random, leaseMs, healMs });
}

const faults: Record<StreamFaultName, (scene: Scene) => Promise<void>> = {
  recloned: async (scene) => {
    const { cluster, primary, standby, healMs } = scene;
    const wait = ["--wait", "--timeout", String(Math.ceil(healMs / 1000))];
    const { code, err } = await pgReplica(cluster, primary.name, "reinit", standby.name, "--yes", ...wait);
    assert.equal(code, 0, `could not re-clone node ${standby.name}: ${err}`);
    await takeOver(scene, standby);
  },

  // The standbys still appear to be streaming.
  sendersFreeze: async (scene) => divergeAndReturn(scene, await sendersOf(scene), null),

  // As the OOM killer would, when the primary has commits that no standby has.
  sendersKilled: async (scene) => {
    const { primary, random, healMs } = scene;
    const senders = await sendersOf(scene);
    const postmaster = primary.postmasterPid();
    for (const { pid } of senders) freeze(pid);
    await delay(random.between(300, 1500));
    for (const { pid } of senders) signal(pid, "SIGKILL");
    await waitFor(`the server of ${primary.name} to exit`, () => primary.postmasterPid() !== postmaster, healMs);
  },

  // The primary knows that no standby is streaming.
  streamsCut: async (scene) => {
    const { cluster } = scene;
    const receivers = await Promise.all(
      names(cluster).map((name) => ask<{ pid: number }>(cluster, name, "SELECT pid FROM pg_stat_wal_receiver")),
    );
    await divergeAndReturn(scene, receivers.flat(), `SELECT pg_terminate_backend(active_pid) FROM ${physicalSenders}`);
  },

  // A new primary inherits unarchived WAL, and then writes more than slots may retain.
  archiveFull: async (scene) => {
    const { cluster, archive, random, healMs } = scene;
    const primary = onPrimary(cluster);
    archive.hold("full");
    for (let count = 0; count < 2; count++) await completeSegment(primary);
    await delay(random.between(0, 4000));
    await losePrimary(scene, () => {});
    await cluster.waitForHealthy(healMs);
    for (let count = 0; count <= keptSegments; count++) await completeSegment(primary);
    await checkpointWithSlotLimit(scene);
  },

  promotedByHand: async ({ cluster, standby, random }) => {
    const promotion = random.chance(0.5)
      ? ask(cluster, standby.name, "SELECT pg_promote(false)")
      : runClusterTool(cluster, "pg_ctl", ["promote", "--no-wait", "-D", standby.pgdata]);
    // Refusing the promotion is as good as undoing it.
    await promotion.catch(() => {});
    await delay(3000);
    await expectStreaming(cluster);
  },
};

function sendersOf({ cluster, primary }: Scene): Promise<Array<{ pid: number }>> {
  return ask(cluster, primary.name, `SELECT active_pid AS pid FROM ${physicalSenders}`);
}

/** Loses the primary's host while `frozen` processes hold up replication. The rewound node then takes over again. */
async function divergeAndReturn(scene: Scene, frozen: ReadonlyArray<{ pid: number }>, sql: string | null) {
  const { cluster, primary, random } = scene;
  const thaws = frozen.map(({ pid }) => freeze(pid));
  const thaw = () => {
    for (const one of thaws.splice(0)) one();
  };
  try {
    if (sql !== null) await ask(cluster, primary.name, sql);
    await ask(
      cluster,
      primary.name,
      `SELECT pg_logical_emit_message(false, 'chaos', repeat('x', ${unreplicatedBytes}))`,
    );
    await delay(random.between(1000, 4000) + (random.chance(0.5) ? consumersWaitMs : 0));
    await losePrimary(scene, thaw);
  } finally {
    thaw();
  }
  if (random.chance(0.5)) await takeOver(scene, primary);
}

async function losePrimary({ cluster, primary, leaseMs }: Scene, onceLost: () => void): Promise<void> {
  await primary.killHost();
  onceLost();
  // The host returns in any case. The end of the round judges the recovery.
  await waitFor("a new primary", () => cluster.primary(), 10 * leaseMs, 250).catch(() => {});
  primary.startHost();
}

/** The switchover may be refused, because a slot that a node cannot carry must not be given up. */
async function takeOver({ cluster, healMs }: Scene, { name }: DemoNode): Promise<void> {
  await cluster.waitForHealthy(healMs);
  const switchOver = async () => {
    if ((await cluster.primary())?.name === name) return true;
    const { code, err } = await pgReplica(cluster, name, "switchover", "--candidate", name, "--yes");
    return code === 0 || err;
  };
  await waitFor(`a switchover to ${name}`, switchOver, refusedMs, 2000).catch((error: unknown) =>
    console.error(`  ${describeError(error).replace(/\s+/g, " ")}`),
  );
}

/** Waits for consumers and standbys first, so that the limit takes nothing from them. */
async function checkpointWithSlotLimit({ cluster, healMs }: Scene): Promise<void> {
  const primary = onPrimary(cluster);
  const haveAdvanced = async () => {
    await primary("CHECKPOINT");
    const slots = await primary<{ slot_name: string }>(
      `SELECT slot_name FROM pg_replication_slots
        WHERE (active OR slot_type = 'logical' OR slot_name ~ '^pg_replica_\\d') AND slot_name !~ '^pg_replica_(wal|catalog)'
          AND pg_current_wal_lsn() - restart_lsn > ${2 * segmentBytes}`,
    );
    return slots.length === 0 || slots.map(({ slot_name }) => slot_name).join(", ");
  };
  const outcome = await waitFor("the slots to advance", haveAdvanced, healMs / 2, 1500).catch(describeError);
  if (outcome !== true) return console.error(`  max_slot_wal_keep_size is not lowered: ${outcome}`);
  const { name } = await cluster.waitForPrimary(names(cluster));
  const alter = async (change: string) => {
    await ask(cluster, name, `ALTER SYSTEM ${change}`);
    await ask(cluster, name, "SELECT pg_reload_conf()");
    return true;
  };
  await alter(`SET max_slot_wal_keep_size = '${keptSegments * segmentBytes}B'`);
  await ask(cluster, name, "CHECKPOINT");
  await alter("RESET max_slot_wal_keep_size");
}
