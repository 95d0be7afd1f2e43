// A short chaos run with a fixed seed.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

const program = fileURLToPath(new URL("../../chaos/main.js", import.meta.url));

test("four rounds of failures and operator accidents on five hosts lose nothing, and every node comes back", async (context) => {
  const args = ["--rounds", "4", "--nodes", "5", "--seed", "5", "--json"];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [program, ...args]).catch(
    (error: { stdout: string; stderr: string }) => error,
  );
  const result = JSON.parse(stdout.trim().split("\n").at(-1) ?? "") as Record<string, unknown>;
  const { rounds, lost, overlaps, anomalies, failure } = result;
  const held = { lost: 0, overlaps: 0, anomalies: 0, failure: null };
  assert.deepEqual({ lost, overlaps, anomalies, failure }, held, stderr);
  assert(Number(rounds) >= 2, "the run must include a round of accidents and a round of failures");
  context.diagnostic(JSON.stringify(result));
});
