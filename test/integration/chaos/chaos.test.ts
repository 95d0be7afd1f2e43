// Short chaos runs with fixed seeds.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { streamFaultNames } from "../../chaos/streams/plan.js";

const program = fileURLToPath(new URL("../../chaos/main.js", import.meta.url));

async function chaos(...args: string[]): Promise<{ result: Record<string, unknown>; log: string }> {
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [program, ...args, "--json"]).catch(
    (error: { stdout: string; stderr: string }) => error,
  );
  return { result: JSON.parse(stdout.trim().split("\n").at(-1) ?? ""), log: stderr };
}

test("four rounds of failures and operator accidents on five hosts lose nothing, and every node comes back", async (context) => {
  const { result, log } = await chaos("--rounds", "4", "--nodes", "5", "--seed", "5");
  const { rounds, lost, overlaps, anomalies, failure } = result;
  const held = { lost: 0, overlaps: 0, anomalies: 0, failure: null };
  assert.deepEqual({ lost, overlaps, anomalies, failure }, held, log);
  assert(Number(rounds) >= 2, "the run must include a round of accidents and a round of failures");
  context.diagnostic(JSON.stringify(result));
});

test("in quorum mode, every stream and a restore have all rows after each stream fault", async (context) => {
  const { result, log } = await chaos("--streams", "--only", "streams", "--rounds", String(streamFaultNames.length));
  const { streamErrors, resynchronizations, crashes, failure } = result;
  const held = { streamErrors: 0, resynchronizations: 0, crashes: 0, failure: null };
  assert.deepEqual({ streamErrors, resynchronizations, crashes, failure }, held, log);
  const compared = Object.entries(result.streamRows as Record<string, number>).filter(([, rows]) => rows > 0);
  assert.deepEqual(compared.map(([name]) => name).sort(), ["inbound", "lagging", "outbound", "pooler", "restore"]);
  context.diagnostic(JSON.stringify(result));
});
