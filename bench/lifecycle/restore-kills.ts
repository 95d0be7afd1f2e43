/** Kills the primary, a standby or all nodes at each step of a restore, and expects one whole generation afterwards. */
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { currentStep, isActive } from "../../src/control/operations/progress.js";
import { waitFor } from "../../test/harness/wait.js";
import { names, standing } from "../../test/support/checks.js";
import { pgReplica } from "../../test/support/commands.js";
import { addRow, rowsEverywhere } from "../../test/support/restores.js";
import { note } from "../lib/run.js";
import type { Measured } from "./options.js";
import { withBackedUpCluster } from "./restore-cluster.js";
import { newestOperation } from "./upgrade-kills.js";

const stepCount = 6;
const limitMs = 600_000;
const victimSets = ["primary", "standby", "all"] as const;

/** A short step can pass unseen, so the result names the step at which the kill came. */
async function killAtStep(cluster: DemoCluster, index: number, killed: (typeof victimSets)[number]) {
  const old = await rowsEverywhere(cluster, limitMs);
  const id = (old.at(-1) ?? 0) + 1;
  const time = await addRow(cluster, id);
  await addRow(cluster, id + 1);
  const { primary } = await standing(cluster);
  const [standby = "", other = ""] = names(cluster).filter((name) => name !== primary);
  const before = (await newestOperation(cluster))?.id;
  const command = pgReplica(cluster, other, "restore", "--to", time, "--yes");
  const hasReached = async () => {
    const operation = await newestOperation(cluster);
    return operation?.id !== before && operation !== undefined && operation.reports.length >= index && operation;
  };
  const seen = await waitFor(`step ${index + 1} of the restore`, hasReached, limitMs, 10);
  const victims = { primary: [primary], standby: [standby], all: names(cluster) }[killed];
  await Promise.all(victims.map((name) => cluster.node(name).killHost()));
  for (const name of victims) cluster.node(name).startHost();
  const hasEnded = async () => {
    const operation = await newestOperation(cluster);
    return operation?.id === seen.id && !isActive(operation) && operation;
  };
  const { status } = await waitFor("the restore to end", hasEnded, limitMs, 200);
  await command;
  const expected = status === "succeeded" ? [...old, id] : [...old, id, id + 1];
  const rows = await rowsEverywhere(cluster, limitMs);
  const lost = expected.filter((one) => !rows.includes(one)).length;
  const held = rows.join() === expected.join();
  return { killed, at: currentStep(seen)?.action ?? "end", status, clientErrors: 0, lost, held };
}

export function measureRestoreKills(keep: boolean): Promise<Measured[]> {
  return withBackedUpCluster({ sizeMb: 1, keep }, async (cluster) => {
    const results: Measured[] = [];
    for (let index = 0; index < stepCount; index++) {
      for (const killed of victimSets) {
        note(`killing ${killed} at step ${index + 1} of a restore`);
        results.push(await killAtStep(cluster, index, killed));
      }
    }
    return results;
  });
}
