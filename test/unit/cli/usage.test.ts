import "../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import { isNeverPromoted } from "../../../src/cli/node/first-node.js";
import { formatEta } from "../../../src/cli/output/progress.js";
import type { Terminal } from "../../../src/cli/output/terminal.js";
import { buildProgram } from "../../../src/cli/program.js";
import { runProgram } from "../../../src/cli/run.js";

for (const [command, advice] of [
  ["edit-config", /hint: Use "pg_replica config edit"/],
  ["switchover b", /hint: .*--candidate NODE.*Try "pg_replica switchover --help"/s],
  ["switchover --leader a", /hint: .*--candidate NODE/],
  ["config show work_mem", /Try "pg_replica config show --help"/],
] as const) {
  test(`the usage error for "${command}" says what to type`, async (t) => {
    const write = t.mock.method(process.stderr, "write", () => true);
    const status = await runProgram(buildProgram({} as Terminal), ["node", "pg_replica", ...command.split(" ")]);
    assert.equal(status, 2);
    assert.match(write.mock.calls.map((call) => call.arguments[0]).join(""), advice);
  });
}

test("the progress bar shows no remaining time without an estimate", () => {
  const options = { autopaddingChar: "" };
  assert.equal(formatEta("NULL" as unknown as number, options, 5), "--");
  assert.equal(formatEta(30, options, 5), "30s");
});

test("tags that prevent a promotion are recognized", () => {
  for (const tags of ["nofailover", "nosync, novote", "failover_priority=0"]) assert(isNeverPromoted(tags), tags);
  for (const tags of ["", "nofailover=false", "failover_priority=1"]) assert(!isNeverPromoted(tags), tags);
});
