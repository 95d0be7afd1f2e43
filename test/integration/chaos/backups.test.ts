// A short chaos run with scheduled backups and a power failure.
// @postgres 15
// @alone
import assert from "node:assert/strict";
import { test } from "node:test";
import { chaos } from "./run.js";

test("backups that are taken during failures restore exactly the cluster's rows", async () => {
  const faults = ["--only", "hostDies,serverDies,agentDies,switchover,allLosePower"];
  const { result, log } = await chaos("--backups", "--rounds", "2", "--mode", "async", ...faults);
  assert.equal(result.failure, null, log);
  assert(Number(result.backupJobs) >= 2, log);
});
