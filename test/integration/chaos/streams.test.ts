// A short chaos run with logical consumers, subscriptions, a WAL archive and a pooler, with a fixed seed.
// @postgres 17
// @alone
import assert from "node:assert/strict";
import { test } from "node:test";
import { streamFaultNames } from "../../chaos/streams/plan.js";
import { chaos } from "./run.js";

test("in quorum mode, every stream and a restore have all rows after each stream fault", async (context) => {
  const { result, log } = await chaos("--streams", "--only", "streams", "--rounds", String(streamFaultNames.length));
  const { streamErrors, resynchronizations, crashes, failure } = result;
  const held = { streamErrors: 0, resynchronizations: 0, crashes: 0, failure: null };
  assert.deepEqual({ streamErrors, resynchronizations, crashes, failure }, held, log);
  const compared = Object.entries(result.streamRows as Record<string, number>).filter(([, rows]) => rows > 0);
  assert.deepEqual(compared.map(([name]) => name).sort(), ["inbound", "lagging", "outbound", "pooler", "restore"]);
  context.diagnostic(JSON.stringify(result));
});
