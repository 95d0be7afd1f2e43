// A node that is cloned while databases are copied or moved may have some of them wrong, and says so. This does what the
// manual then asks of an operator.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Excuse } from "../../simulation/checks/promise/excuses.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import type { Subject } from "../../src/features/compare/state/record.js";
import { readCheckedJson } from "../../src/storage/checked-json.js";
import { differencesFile } from "../../src/storage/differences.js";
import { waitFor } from "../harness/wait.js";
import { ask, expectStreaming, names } from "../support/checks.js";
import { pgReplica } from "../support/commands.js";
import { expectComparedEqual } from "./comparison.js";
import { copies } from "./database-changes.js";

const recordFile = ({ pgdata }: DemoNode) => differencesFile(join(pgdata, "pg_replica"));

/** The other nodes keep their data instead of rejoining a primary that has a record. */
export async function waitForHealthyDespiteDoubts(cluster: DemoCluster, healMs: number): Promise<Excuse[]> {
  const excuses: Excuse[] = [];
  const heal = async () => {
    const primary = await cluster.waitForPrimary(names(cluster), 0);
    const members = existsSync(recordFile(primary)) ? (await primary.view()).members : [];
    for (const { name, findings = [] } of members) {
      if (!findings.some(({ check, subject }) => check === "reclone" && subject === primary.name)) continue;
      console.error(`  reinit of ${name}, which keeps its data because of the record on ${primary.name}`);
      await pgReplica(cluster, primary.name, "reinit", name, "--yes", "--wait");
      excuses.push("postgresReplaysWrongly");
    }
    await cluster.waitForHealthy(0);
    return true;
  };
  await waitFor("the cluster to heal", heal, healMs, 50);
  return excuses;
}

/** Drops the doubtful databases, and requires that all others are equal. Call this once the clients have stopped. */
export async function dropDoubtfulDatabases(cluster: DemoCluster): Promise<ReadonlySet<string | null>> {
  const records = await Promise.all(cluster.nodes.map((node) => readCheckedJson(recordFile(node))));
  const subjects = records.flatMap((record) => (record as { subjects: Subject[] } | null)?.subjects ?? []);
  const doubtful = new Set(subjects.filter(({ isDoubt }) => isDoubt).map(({ database }) => database));
  if (doubtful.size === 0) return doubtful;
  // Only the copies are made from files and moved. A record has no name, or only the OID, of a database that is gone.
  const unfounded = [...doubtful].filter((name) => name !== null && !copies.includes(name) && !/^OID \d+$/.test(name));
  assert.deepEqual(unfounded, [], "a node doubts a database that was neither copied nor moved");
  console.error(`  dropping the doubtful databases ${[...doubtful].join(", ")}`);
  const { name } = await cluster.waitForPrimary(names(cluster));
  for (const database of doubtful) await ask(cluster, name, `DROP DATABASE IF EXISTS "${database}" WITH (FORCE)`);
  await expectStreaming(cluster);
  await expectComparedEqual(cluster);
  assert.deepEqual(cluster.nodes.map(recordFile).filter(existsSync), [], "pg_replica compare has left a record");
  return doubtful;
}
