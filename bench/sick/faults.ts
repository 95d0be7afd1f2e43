/** The fault of each row. The round repairs the disks afterwards. */
import { on } from "node:events";
import { watch } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { crawlingRequestMs, type FailingDisk } from "../../test/lab/failing-disk.js";
import { unresponsiveTimeoutMs } from "../lib/defaults.js";
import type { Node } from "../lib/trio.js";
import { loseMachine } from "../routes/round.js";
import { checkpoint, query, waitForStandbys } from "../scale/load.js";
import { pagedTable } from "./application.js";
import type { Row } from "./result.js";
import type { System } from "./systems.js";
import type { VolumeKind } from "./volumes.js";

interface Scene {
  readonly system: System;
  readonly primary: Node;
  readonly standbys: readonly [Node, Node];
  /** Lets an operator's command run beside the round. */
  operate(what: string, command: Promise<void>): void;
  log(line: string): void;
}

interface Fault {
  /** The round measures from this moment to the application's first commit on one of `writers`. */
  readonly sinceMs: number;
  readonly writers: readonly Node[];
  readonly bringBack?: () => Promise<void>;
}

/** How long a disk crawls before the operator acts. */
const reactionMs = 5000;
/** As long as the failover from a hung volume may take. */
const commonFaultMs = unresponsiveTimeoutMs + 15_000;
const backlogMs = 300_000;
const replaySampleMs = 3000;
const dirtyPages = 2000;
/** At the usual crawl, a promotion could end before the operator acts. */
const chosenRequestMs = 500;

export const faults: Readonly<Record<Row, (scene: Scene) => Promise<Fault>>> = {
  data: (scene) => hangVolume(scene, "data"),
  wal: (scene) => hangVolume(scene, "wal"),
  tablespace: (scene) => hangVolume(scene, "tablespace"),
  host: loseHost,
  lagging: async (scene) => {
    const { system, standbys } = scene;
    await system.allowSingleCopy?.(true, standbys[1].name);
    await buildBacklog(scene);
    const fault = await loseHost(scene);
    const bringBack = async () => {
      await fault.bringBack?.();
      await system.allowSingleCopy?.(false, standbys[1].name);
    };
    return { ...fault, bringBack };
  },
  "primary-crawls": async (scene) => {
    await dirtyBuffers(scene);
    for (const { device } of scene.system.volumes.allOf(scene.primary.name)) device.slow();
    return failOverTo(scene, scene.standbys[0]);
  },
  "chosen-crawls": async (scene) => {
    await crawlOnceChosen(scene, scene.standbys[0]);
    return failOverTo(scene, scene.standbys[1]);
  },
  "all-crawl": (scene) => sitOut(scene, scene.system.volumes.all, crawlingRequestMs, commonFaultMs),
  "all-hang": (scene) => sitOut(scene, scene.system.volumes.all, commonFaultMs, commonFaultMs),
  pause: (scene) => sitOut(scene, scene.system.volumes.allOf(scene.primary.name), 10_000, 10_000),
};

async function hangVolume({ system, primary, standbys }: Scene, kind: VolumeKind): Promise<Fault> {
  system.volumes.of(primary.name, kind).device.hang();
  return { sinceMs: performance.now(), writers: standbys };
}

async function loseHost({ system, primary, standbys }: Scene): Promise<Fault> {
  return { sinceMs: performance.now(), writers: standbys, bringBack: await loseMachine(system, primary.name) };
}

async function failOverTo({ system, operate }: Scene, candidate: Node): Promise<Fault> {
  await sleep(reactionMs);
  const sinceMs = performance.now();
  operate(`the failover to ${candidate.name}`, system.failOver(candidate.name));
  return { sinceMs, writers: [candidate] };
}

/** Resolves when the disks have recovered. A request that takes all of `forMs` hangs until then. */
async function sitOut(
  { system }: Scene,
  disks: readonly FailingDisk[],
  requestMs: number,
  forMs: number,
): Promise<Fault> {
  for (const { device } of disks) device.slow(requestMs, forMs);
  const sinceMs = performance.now() + forMs;
  // A failover that the fault has set off may begin only after it.
  await sleep(forMs + 5000);
  return { sinceMs, writers: system.nodes };
}

/** Leaves the first standby with all WAL, and with at least `backlogMs` of replay at the measured speed of its crawling data volume. */
async function buildBacklog({ system, primary, standbys: [standby], log }: Scene): Promise<void> {
  const position = async ({ config }: Node, lsn: string) =>
    Number((await query(config, `SELECT ${lsn} - '0/0' AS at`)).rows[0].at);
  const replayed = () => position(standby, "pg_last_wal_replay_lsn()");
  // The replay of each of these commits flushes pg_control.
  const truncate = async (times: number) => {
    await query(
      primary.config,
      `DO $$ BEGIN SET synchronous_commit = local; FOR i IN 1..${times} LOOP TRUNCATE stage; COMMIT; END LOOP; END $$`,
    );
  };
  await query(primary.config, "CREATE TABLE IF NOT EXISTS stage ()");
  system.volumes.of(standby.name, "data").device.slow();
  await truncate(500);
  await sleep(replaySampleMs);
  const before = await replayed();
  await sleep(replaySampleMs);
  const bytesPerMs = ((await replayed()) - before) / replaySampleMs;
  if (bytesPerMs === 0) throw new Error(`the replay on ${standby.name} does not advance`);
  const leftMs = async () =>
    ((await position(primary, "pg_current_wal_flush_lsn()")) - (await replayed())) / bytesPerMs;
  while ((await leftMs()) < backlogMs) await truncate(250);
  const { rows } = await query(primary.config, "SELECT pg_current_wal_flush_lsn() AS lsn");
  await waitForStandbys(primary.config, 2, `flush_lsn >= '${rows[0].lsn}'`);
  await waitForStandbys(primary.config, 1, `replay_lsn >= '${rows[0].lsn}'`);
  log(`${standby.name} has ${((await leftMs()) / 1000).toFixed()} s to replay`);
}

/** Changes every second page of a table, so that a checkpoint needs a request for each. */
async function dirtyBuffers({ system, primary, standbys }: Scene): Promise<void> {
  await query(primary.config, `DROP TABLE IF EXISTS dirty; ${pagedTable("dirty", 2 * dirtyPages)}`);
  await query(primary.config, "VACUUM FREEZE dirty");
  await checkpoint(
    primary.config,
    standbys.map(({ config }) => config),
  );
  await query(primary.config, "UPDATE dirty SET filler = 'changed' WHERE id % 2 = 0");
  for (const disk of system.volumes.all) await disk.flush();
}

/** Switches over to the standby, whose disks begin to crawl when its promotion is requested. */
async function crawlOnceChosen({ system, primary, operate }: Scene, chosen: Node): Promise<void> {
  const watcher = watch(system.volumes.pgdata(chosen.name));
  const changes = on(watcher, "change", { signal: AbortSignal.timeout(60_000) });
  operate(`the switchover to ${chosen.name}`, system.switchOver(primary.name, chosen.name));
  // The server removes this signal file at once, so polling would miss it.
  for await (const [, file] of changes) if (file === "promote") break;
  for (const { device } of system.volumes.allOf(chosen.name)) device.slow(chosenRequestMs);
  watcher.close();
}
