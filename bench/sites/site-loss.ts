/** The primary's site is lost under load: cut off in odd rounds, with its local clients still writing, and switched off in even ones. */

import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import { split } from "../../test/lab/cuts.js";
import { siteOf, waitForSecondSite } from "../../test/lab/sites.js";
import { expectIdentical, standing } from "../../test/support/checks.js";
import { Load } from "../../test/support/load.js";
import { failoverDelayMs } from "../lib/defaults.js";
import { note } from "../lib/run.js";
import { countOverlaps, hosts, leaseMs, type Stage, separateSites } from "./stage.js";

export interface SiteLossResult {
  readonly acknowledged: number;
  readonly lost: number;
  readonly overlaps: number;
  /** From the loss to the first write that the other site acknowledges, per round. */
  readonly gapsMs: readonly number[];
  readonly limitMs: number;
  readonly held: boolean;
}

export async function measureSiteLoss(stage: Stage, cluster: DemoCluster): Promise<SiteLossResult> {
  const load = await Load.start(cluster);
  const gapsMs: number[] = [];
  try {
    while (gapsMs.length < stage.rounds) {
      gapsMs.push(await loseSite(stage, load, gapsMs.length % 2 === 1));
      note(`site loss, round ${gapsMs.length}: ${gapsMs.at(-1)} ms`);
    }
  } finally {
    await load.stop();
  }
  const { acknowledged } = load;
  const present = await expectIdentical(cluster, load.table);
  const lost = acknowledged.filter(({ id }) => !present.has(id)).length;
  const overlaps = countOverlaps(acknowledged);
  const limitMs = leaseMs + failoverDelayMs + 1500;
  const held = lost === 0 && overlaps === 0 && Math.max(...gapsMs) <= limitMs;
  return { acknowledged: acknowledged.length, lost, overlaps, gapsMs, limitMs, held };
}

async function loseSite({ network }: Stage, load: Load, isPowerCut: boolean): Promise<number> {
  const { cluster } = load;
  const removeDelay = await separateSites(network);
  await load.waitForClient(performance.now(), undefined, 20);
  const site = siteOf((await standing(cluster)).primary);
  const inSite = hosts.filter((name) => siteOf(name) === site);
  const killed = isPowerCut ? inSite.map((name) => cluster.node(name)) : [];
  const lostAtMs = performance.now();
  const reconnect = await network.cut(
    split(
      inSite,
      hosts.filter((name) => !inSite.includes(name)),
    ),
  );
  await Promise.all(killed.map((node) => node.killHost()));
  const resumed = () =>
    load.acknowledged.filter(({ server, ackedMs }) => ackedMs > lostAtMs && siteOf(server) !== site);
  await waitFor("a write in the other site", () => resumed().length > 0, 60_000);
  // The rejoin is not measured, so it runs without the delay.
  await removeDelay();
  await reconnect();
  for (const node of killed) node.startHost();
  await waitForSecondSite(cluster);
  return Math.round(Math.min(...resumed().map(({ ackedMs }) => ackedMs)) - lostAtMs);
}
