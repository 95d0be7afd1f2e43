import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { needsNamespaces } from "../../lab/in-lab.js";
import { runFile } from "../../runner/run-file.js";

const directory = mkdtempSync(join(tmpdir(), "pgr-"));
after(() => rmSync(directory, { recursive: true }));

function runWhole(body: string, isRepeat = false, namePattern?: string, limitMs?: number) {
  const program = join(directory, "test.mjs");
  writeFileSync(program, `import { after, before, describe, test } from "node:test";\n${body}`);
  return runFile(program, join(directory, "log"), { isRepeat, namePattern, ...(limitMs && { limitMs }) });
}

const run = async (body: string) => (await runWhole(body)).results;
const statuses = async (body: string) => (await run(body)).map(({ test, status }) => `${test} ${status}`);

test("passed, failed and skipped tests are reported, and so are skipped suites", async () => {
  const body = `describe("s", () => { test("a", () => {}); test("b", () => { throw new Error(); }); });
    test("c", (t) => t.skip()); test.todo("d"); describe("e", { skip: true }, () => test("f", () => {}));`;
  assert.deepEqual(await statuses(body), ["a passed", "b failed", "c skipped", "d skipped", "e skipped"]);
});

test("a file runs once and as the main program, with or without a top-level await", async () => {
  const body = "test(process.argv.slice(1).join(), () => {});";
  for (const head of ["", "await null;"])
    assert.deepEqual(await statuses(head + body), [`${join(directory, "test.mjs")} passed`]);
});

test("only a repeat leaves out the tests that need one version", async () => {
  const body = `import { onOneVersion } from "${new URL("../../harness/versions.js", import.meta.url)}";
    onOneVersion(test)("a", () => {}); test("b", () => {});`;
  assert.deepEqual(await statuses(body), ["a passed", "b passed"]);
  assert.equal((await runWhole(body, true)).results.map(({ test }) => test).join(), "b");
});

test("eager tests run one at a time and keep their outcomes, and one that never ends fails the file", async () => {
  const head = `import { test as eager } from "${new URL("../../support/eager-test.js", import.meta.url)}"; let n = 0;`;
  const body = `eager("a", async () => { await new Promise(setImmediate); n++; });
    eager("b", () => { if (n === 1) throw new Error(); }); eager("c", () => {});`;
  assert.deepEqual(await statuses(head + body), ["a passed", "b failed", "c passed"]);
  assert.deepEqual(await statuses(`${head} eager("a", () => new Promise(() => {}));`), ["the file failed"]);
});

test("a name pattern runs only the tests that match, also in a suite and among eager tests", async () => {
  const body = `import { test as eager } from "${new URL("../../support/eager-test.js", import.meta.url)}";
    describe("s", () => { test("chosen", () => {}); test("b", () => process.exit(1)); });
    eager("also chosen", () => {}); eager("c", () => process.exit(1));`;
  const selected = async (pattern: string) =>
    (await runWhole(body, false, pattern)).results.map(({ test, status }) => `${test} ${status}`);
  assert.deepEqual(await selected("chosen$"), ["chosen passed", "also chosen passed"]);
  assert.deepEqual(await selected("nothing"), []);
});

for (const [what, body] of Object.entries({
  "runs no test": "",
  "cannot be loaded": "throw new Error();",
  "exits in the middle": `test("a", () => {}); test("b", () => new Promise(() => setTimeout(process.exit, 50, 0)));`,
  "is killed after its tests": `test("a", () => {}); process.on("exit", () => process.kill(process.pid, "SIGKILL"));`,
  "throws after its tests": `test("a", () => { setTimeout(() => { throw new Error(); }, 20); });`,
  "has a failing before hook": `before(() => { throw new Error(); }); test("a", () => {});`,
  "has a failing after hook": `test("a", () => {}); after(() => { throw new Error(); });`,
  "has a suite with a failing after hook": `describe("s", () => { test("a", () => {}); after(() => { throw new Error(); }); });`,
})) {
  test(`a file that ${what} fails`, async () => {
    assert((await run(body)).some(({ status }) => status === "failed"));
  });
}

test("a file is killed when no test ends any more, however long it has run and whatever it prints", async () => {
  const body = `for (let i = 0; i < 60; i++) test("a", () => new Promise((resolve) => setTimeout(resolve, 200)));
    test("b", () => new Promise(() => setInterval(console.log, 100, "waiting")));`;
  const { results } = await runWhole(body, false, undefined, 10_000);
  assert.equal(results.filter(({ status }) => status === "passed").length, 60);
  assert.match(results.at(-1)?.detail ?? "", /^no test ended for/);
});

test("a failure shows the condition and the end of a server's log, even of a deleted one", async () => {
  const harness = new URL("../../harness/", import.meta.url);
  const log = JSON.stringify(join(directory, "server.log"));
  const [result] = await run(`import { rmSync, writeFileSync } from "node:fs";
    import { trackLog } from "${harness}logs.js";
    import { waitFor } from "${harness}wait.js";
    test("a", async (t) => {
      writeFileSync(${log}, "FATAL: out of disk\\n");
      const save = trackLog(${log});
      t.after(() => { save(); rmSync(${log}); });
      await waitFor("a primary", () => "a is starting", 1);
    });`);
  assert.match(
    result?.detail ?? "",
    /waiting for a primary; last seen: a is starting.*server\.log ----\nFATAL: out of/s,
  );
});

test("a file's cost includes its set-up, and the CPU time of a process that has lost its parent", async () => {
  const harness = new URL("../../harness/", import.meta.url);
  const { results, cost } = await runWhole(`import { execFileSync } from "node:child_process";
    import { existsSync } from "node:fs";
    import { countAsSetUp } from "${harness}set-up-time.js";
    import { waitFor } from "${harness}wait.js";
    test("a", () => countAsSetUp(async () => {
      const spin = "for (let t; (t = process.cpuUsage()).user + t.system < 6e5; );";
      const pid = Number(execFileSync("sh", ["-c", '"$0" -e "$1" & echo $!', process.execPath, spin]));
      await waitFor("the orphan to be reaped", () => !existsSync("/proc/" + pid));
    }));`);
  assert.equal(results[0]?.status, "passed");
  assert(cost.cpu > 0.55 && cost.setUp > 0 && cost.wall > cost.setUp, JSON.stringify(cost));
});

test("a file's cost includes the CPU time of a process that ends with its PID namespace", async (t) => {
  if (!needsNamespaces(t)) return;
  const { results, cost, isCpuPartial } = await runWhole(`import { execFileSync } from "node:child_process";
    test("a", () => {
      const spin = "for (let t; (t = process.cpuUsage()).user + t.system < 6e5; ); console.log(); setInterval(() => {}, 1e6);";
      const user = process.getuid() === 0 ? [] : ["--user", "--map-current-user"];
      execFileSync("unshare", [...user, "--pid", "--fork", "bash", "-c", 'read < <("$0" -e "$1")', process.execPath, spin]);
    });`);
  assert.equal(results[0]?.status, "passed");
  if (isCpuPartial) t.skip("NOT TESTED: this user may not open a performance counter");
  else assert(cost.cpu > 0.55, JSON.stringify(cost));
});
