import assert from "node:assert/strict";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { restartDelay, supervise } from "../../../../src/cli/service/supervise.js";
import { holderWaitMs } from "../../../../src/control/failover/sufficiency.js";
import { waitFor } from "../../../harness/wait.js";

test("the server is restarted even if the log volume is full", async () => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  const starts = join(directory, "starts");
  writeFileSync(join(directory, "postgres"), `#!/bin/sh\necho start >>${starts}\nexit 1\n`, { mode: 0o755 });
  const watch = setInterval(() => {
    const count = existsSync(starts) ? readFileSync(starts, "utf8").split("\n").length - 1 : 0;
    if (count >= 2) process.kill(process.pid, "SIGTERM");
  }, 10);
  try {
    const options = { pgdata: directory, bindir: directory, restartDelayMs: 1, logFile: "/dev/full", self: ["true"] };
    assert.equal(await supervise(options), 0);
  } finally {
    clearInterval(watch);
    rmSync(directory, { recursive: true, force: true });
  }
});

test("a slow fast shutdown becomes immediate only on SIGQUIT", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const logFile = join(directory, "log");
  const server = `#!/bin/sh
    trap 'echo got INT' INT; trap 'echo got HUP' HUP; trap 'echo got QUIT; exit' QUIT
    echo started; while [ -e "$0" ]; do sleep 0.02; done`;
  writeFileSync(join(directory, "postgres"), server, { mode: 0o755 });
  const log = () => readFileSync(logFile, "utf8");
  const logged = (text: string) => waitFor(`"${text}" in the log`, () => log().includes(text) || log());
  const exited = supervise({ pgdata: directory, bindir: directory, restartDelayMs: 1, logFile, self: ["true"] });
  await logged("started");

  t.mock.timers.enable({ apis: ["setTimeout", "setInterval"] });
  process.emit("SIGTERM");
  t.mock.timers.tick(3_600_000);
  t.mock.timers.reset();
  await logged("got INT");
  process.emit("SIGHUP");
  await logged("got HUP");
  assert.doesNotMatch(log(), /got QUIT/);
  assert.match(log(), /waiting for the server to shut down/);

  process.emit("SIGQUIT");
  assert.equal(await exited, 0);
  assert.match(log(), /got QUIT/);
});

test("failed starts are retried before an election would give the node up", () => {
  const delays = [0, 1, 2, 3].map((quickEnds) => restartDelay(500, quickEnds));
  assert.deepEqual(delays, [500, 500, 750, 1125]);
  for (const delayMs of [0, 500]) assert.equal(restartDelay(delayMs, 5000), holderWaitMs(0) / 2);
  assert.equal(restartDelay(8000, 5), 8000);
});
