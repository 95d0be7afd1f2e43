import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { partScope } from "../../../../src/agent/adapters/part-scope.js";
import { Contained } from "../../../../src/agent/optional-components.js";
import { Containment } from "../../../../src/agent/runtime/containment.js";
import { Logger } from "../../../../src/agent/runtime/logger.js";
import { serverJob } from "../../../../src/agent/server/server-job.js";
import { warning } from "../../../../src/control/values/findings.js";
import { clockAt } from "../fakes.js";

function setUp() {
  const time = { nowMs: 0 };
  const logged: string[] = [];
  const log = { warning: (text: string) => void logged.push(text) };
  const containment = new Containment({ log, clock: { now: () => time.nowMs } as never, scope: partScope });
  return { time, logged, containment, part: containment.part("backups") };
}

const bug = (): never => {
  throw new TypeError("a bug");
};

test("a part that keeps throwing is logged once with its stack, and retried with growing pauses", () => {
  const { time, logged, containment, part } = setUp();
  const triedAt: number[] = [];
  for (; time.nowMs <= 200_000; time.nowMs += 1000) part.run(() => triedAt.push(time.nowMs / 1000) && bug());
  assert.deepEqual(triedAt, [0, 1, 3, 7, 15, 31, 63, 123, 183]);
  assert.equal(logged.length, 1);
  assert.match(logged[0] ?? "", /interrupted backups.*TypeError: a bug\n\s+at bug /);
  assert.deepEqual(
    containment.findings.map(({ check, subject, blocks, publicProblem }) => [check, subject, blocks, publicProblem]),
    [["feature", "backups", [], "an internal error has interrupted backups"]],
  );
  assert.equal(
    containment.part("poolers").run(() => "runs"),
    "runs",
  );
});

test("a rejection suspends its part, and a part that has recovered begins again with the shortest pause", async () => {
  const { time, containment, part } = setUp();
  for (; time.nowMs < 20_000; time.nowMs += 1000) assert.equal(await part.run(async () => bug()), undefined);
  assert.equal(part.isSuspended, true);
  time.nowMs = 100_000;
  assert.deepEqual(containment.findings, []);
  part.run(bug);
  time.nowMs += 1000;
  assert.equal(part.isSuspended, false);
});

test("a failing component keeps its findings about this node, blames no other, and gives no evidence", () => {
  const { time, part } = setUp();
  const own = warning("storage", "pg_wal", "it has stalled", "");
  const component = { findings: [own, { ...warning("login", "db2", "its port is closed", ""), peer: 2 }] };
  const contained = new Contained(part, () => component);
  assert.equal(contained.findings.length, 2);
  Object.defineProperty(component, "findings", { get: bug });
  assert.deepEqual(contained.findings, [own]);
  time.nowMs += 2000;
  assert.deepEqual([contained.run(() => "work"), contained.evidence(() => "stall")], ["work", undefined]);
});

test("in a real process, errors that nothing handles are traced to their part, and the core's are not", () => {
  const from = (path: string) => JSON.stringify(new URL(`../../../../src/agent/${path}.js`, import.meta.url).href);
  const program = `
    import { connect, createServer } from "node:net";
    import { partScope, suspendFailedPart } from ${from("adapters/part-scope")};
    import { systemClock as clock } from ${from("adapters/system-clock")};
    import { Containment } from ${from("runtime/containment")};
    const containment = new Containment({ log: { warning() {} }, clock, scope: partScope });
    const core = [];
    for (const event of ["uncaughtException", "unhandledRejection"])
      process.on(event, (error) => suspendFailedPart(error) || core.push(error.message));
    const bug = (name) => () => { throw new Error(name); };
    const start = (name, work) => containment.part(name).run(() => void work(bug(name), containment.part(name)));
    const server = createServer((socket) => socket.end("hello")).listen(0, "127.0.0.1", () =>
      start("socket", (fail) => connect(server.address().port, "127.0.0.1").on("data", fail).on("close", () => server.close())));
    start("promise", async (fail) => { await null; fail(); });
    start("timer", (fail) => setTimeout(fail, 1));
    start("own clock", (fail, part) => part.clock.after(1, fail));
    start("core's clock", (fail) => clock.after(1, fail));
    start("core's call", (fail) => containment.inCore(async () => { await null; fail(); }));
    setTimeout(bug("core"), 5);
    process.on("exit", () => console.log(JSON.stringify([containment.findings.map((one) => one.subject).sort(), core.sort()])));
  `;
  const { stdout, stderr } = spawnSync(process.execPath, ["--input-type=module", "-e", program], { encoding: "utf8" });
  assert.equal(stderr, "");
  assert.deepEqual(JSON.parse(stdout), [
    ["own clock", "promise", "socket", "timer"],
    ["core", "core's call", "core's clock"],
  ]);
});

function runServerJobTwice(job: () => void) {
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
  const { runs, log, problems } = runServerJobTwice(() => readFileSync("/"));
  assert.match(log, /^could not check the local server: /);
  assert.deepEqual([runs, problems], [2, []]);
});

test("a bug in a check of the server is reported with its stack trace, and the check keeps running", () => {
  for (const bug of [() => (1).toFixed(-1), () => readFileSync(undefined as never)]) {
    const { runs, log, problems } = runServerJobTwice(bug);
    assert.match(problems.join(), /^an internal error has interrupted a check of the local server: /);
    assert.match(log, /\n +at /);
    assert.equal(runs, 2);
  }
});
