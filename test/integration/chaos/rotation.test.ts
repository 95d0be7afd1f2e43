// A short chaos run in which all credentials are rotated during each round's faults.
// @alone
import assert from "node:assert/strict";
import { test } from "node:test";
import { needsNamespaces } from "../../lab/in-lab.js";
import { chaos } from "./run.js";

test("two rotations in quorum mode succeed while hosts and agents die, and lose nothing", async (context) => {
  if (!needsNamespaces(context)) return;
  const { result, log } = await chaos("--rotate", "--only", "hostDies,agentDies", "--rounds", "2", "--seed", "3");
  const { rounds, lost, overlaps, anomalies, failure } = result;
  const held = { rounds: 2, lost: 0, overlaps: 0, anomalies: 0, failure: null };
  assert.deepEqual({ rounds, lost, overlaps, anomalies, failure }, held, log);
});
