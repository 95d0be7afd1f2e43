/** Kills the primary, a standby or all nodes at each step of an upgrade, and expects one whole generation afterwards. */
import "../../test/support/features.js";
import assert from "node:assert/strict";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { currentStep, isActive } from "../../src/control/operations/progress.js";
import type { Operation } from "../../src/control/state/operations/record.js";
import { upgradePlan } from "../../src/features/upgrade/agent/plan.js";
import { dataMajor } from "../../src/postgres/formats/versions.js";
import { Hopeless, waitFor } from "../../test/harness/wait.js";
import { expectStreaming } from "../../test/support/checks.js";
import { pgReplica } from "../../test/support/commands.js";
import { expectSameContents } from "../../test/support/major-upgrade.js";
import { note } from "../lib/run.js";
import type { Measured, Pair } from "./options.js";
import { upgradeArguments, withCluster } from "./upgrade-cluster.js";

const victimSets = [["a"], ["b"], ["a", "b", "c"]];
const limitMs = 600_000;

/** Asks every node, because each is away at times. */
export async function newestOperation(cluster: DemoCluster): Promise<Operation | undefined> {
  const views = await Promise.all(cluster.nodes.map((node) => node.view().catch(() => null)));
  return views.toSorted((a, b) => (b?.applied ?? 0) - (a?.applied ?? 0))[0]?.operations?.at(-1);
}

/** A short step can pass unseen, so the result names the step at which the kill came. */
export async function killAtStep(cluster: DemoCluster, pair: Pair, index: number, victims: readonly string[]) {
  const contents = await expectSameContents(cluster);
  const before = (await newestOperation(cluster))?.id;
  const command = pgReplica(cluster, "c", ...upgradeArguments(pair), "--no-rehearsal");
  const hasReached = async () => {
    const operation = await newestOperation(cluster);
    if (operation === undefined || operation.id === before) return false;
    if (operation.status === "failed") throw new Hopeless(`it has failed: ${operation.failure?.message}`);
    return operation.reports.length >= index && operation;
  };
  const seen = await waitFor(`step ${index + 1} of the upgrade`, hasReached, limitMs, 10);
  await Promise.all(victims.map((name) => cluster.node(name).killHost()));
  for (const name of victims) cluster.node(name).startHost();
  const hasEnded = async () => {
    const operation = await newestOperation(cluster);
    return operation?.id === seen.id && !isActive(operation) && operation;
  };
  const { status } = await waitFor("the upgrade to end", hasEnded, limitMs, 200);
  await command;
  await cluster.waitForHealthy(limitMs);
  await expectStreaming(cluster);
  const major = status === "succeeded" ? pair.to : pair.from;
  assert.deepEqual(
    cluster.nodes.map(({ pgdata }) => dataMajor(pgdata)),
    [major, major, major],
  );
  assert.deepEqual(await expectSameContents(cluster), contents);
  return { killed: victims, at: currentStep(seen)?.action ?? "end", endedOn: major };
}

export async function measureKills(pair: Pair, keep: boolean): Promise<Measured[]> {
  const choices = { primary: "a", standbys: ["b", "c"], droppedSlots: [], pauseLimitMs: 1, timeoutMs: 1 };
  const results: Measured[] = [];
  for (const [index, { action }] of upgradePlan({ ...pair, ...choices }).steps.entries()) {
    for (const victims of victimSets) {
      note(`killing ${victims.join(", ")} at the step "${action}"`);
      const ending = await withCluster({ from: pair.from, sizeMb: 1, keep }, (cluster) =>
        killAtStep(cluster, pair, index, victims),
      );
      results.push({ ...pair, ...ending, clientErrors: 0, lost: 0, held: true });
    }
  }
  return results;
}
