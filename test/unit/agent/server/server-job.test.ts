import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Containment } from "../../../../src/agent/runtime/containment.js";
import { Logger } from "../../../../src/agent/runtime/logger.js";
import { serverJob } from "../../../../src/agent/server/server-job.js";
import { clockAt } from "../fakes.js";

function runTwice(job: () => void) {
  const lines: string[] = [];
  const log = new Logger((_level, message) => lines.push(message), "info");
  const clock = clockAt(() => 0);
  const containment = new Containment({ log, clock, scope: { run: (_part, work) => work() } });
  let runs = 0;
  const run = serverJob({ log, clock, containment }, () => {
    runs++;
    job();
  });
  run();
  run();
  return { runs, log: lines.join("\n"), problems: containment.findings.map(({ problem }) => problem) };
}

test("an unreadable file in a check of the server is only logged", () => {
  const { runs, log, problems } = runTwice(() => readFileSync("/"));
  assert.match(log, /^could not check the local server: /);
  assert.deepEqual([runs, problems], [2, []]);
});

test("a bug in a check of the server is reported with its stack trace, and the check keeps running", () => {
  for (const bug of [() => (1).toFixed(-1), () => readFileSync(undefined as never)]) {
    const { runs, log, problems } = runTwice(bug);
    assert.match(problems.join(), /^an internal error has interrupted a check of the local server: /);
    assert.match(log, /\n +at /);
    assert.equal(runs, 2);
  }
});
