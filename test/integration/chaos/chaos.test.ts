// A short chaos run of failures, operator accidents and power failures, with a fixed seed.
// @alone
import assert from "node:assert/strict";
import { test } from "node:test";
import { chaos } from "./run.js";

test("four rounds of failures, operator accidents and power failures on five hosts lose nothing, and every node comes back", async (context) => {
  const { result, log } = await chaos("--rounds", "4", "--nodes", "5", "--seed", "5");
  const { rounds, lost, overlaps, anomalies, failure } = result;
  const held = { lost: 0, overlaps: 0, anomalies: 0, failure: null };
  assert.deepEqual({ lost, overlaps, anomalies, failure }, held, log);
  assert(Number(rounds) >= 2, "the run must include a round of accidents and a round of failures");
  assert(Number(result.schemaChanges) > 0, "the load must include DDL");
  assert(Number(result.uncommittedTransactions) > 0, "the load must include work that never commits");
  assert(Number(result.proxiedCommits) > 0, "the load must also use the local proxy");
  assert(
    Object.values(result.databaseChanges as object).some((count) => count > 0),
    "the load must change databases",
  );
  context.diagnostic(JSON.stringify(result));
  const leftOut = /^without (power failures and sick disks|the faults that need namespaces): .*/m.exec(log);
  if (leftOut !== null) context.skip(`NOT TESTED: the run was ${leftOut[0]}`);
});
