import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, describe, type TestContext, test } from "node:test";
import { holderWaitMs } from "../../../../src/control/failover/lease.js";
import { waitFor } from "../../../harness/wait.js";

const root = mkdtempSync(join(tmpdir(), "pgr-"));
chmodSync(root, 0o755);
after(() => rmSync(root, { recursive: true, force: true }));
const loop = join(root, "pg_replica_supervise");
execFileSync("cc", ["-DSLOW_STOP_MS=100", "-o", loop, "extension/supervise.c"]);

const slowToStopServer = `trap 'echo got INT' INT; trap 'echo got HUP' HUP; trap 'echo got QUIT; exit' QUIT
  echo started; while [ -e "$0" ]; do sleep 0.02; done`;

function script(path: string, text: string): void {
  writeFileSync(path, `#!/bin/sh\n${text}\n`, { mode: 0o755 });
}

interface Setup {
  readonly server: string;
  readonly prepare?: string;
  readonly logFile?: string;
  readonly restartDelayMs?: number;
  /** The words before Node.js. */
  readonly launcher?: readonly string[];
  /** Code that runs before `supervise`. */
  readonly first?: string;
}

/** Supervises shell scripts that stand in for the server and `prepare`. */
function start(t: TestContext, { server, prepare = "", launcher = [loop], first = "", ...setup }: Setup) {
  const directory = mkdtempSync(join(root, "a node-"));
  chmodSync(directory, 0o777);
  script(join(directory, "postgres"), server);
  script(join(directory, "self"), prepare);
  copyFileSync(loop, join(directory, "pg_replica_supervise"));
  const logFile = setup.logFile ?? join(directory, "log");
  const { restartDelayMs = 1 } = setup;
  const options = { pgdata: directory, bindir: directory, restartDelayMs, logFile, self: [join(directory, "self")] };
  const code = `const { supervise } = await import("${import.meta.resolve("../../../../src/cli/service/supervise.js")}");
    ${first}; process.exitCode = await supervise(${JSON.stringify(options)});`;
  const [program = "", ...args] = [...launcher, process.execPath, "--input-type=module", "-e", code];
  const child = spawn(program, args, { cwd: directory, stdio: "ignore" });
  t.after(() => child.kill("SIGKILL"));
  const log = () => (existsSync(logFile) ? readFileSync(logFile, "utf8") : "");
  const logged = (text: string) => waitFor(`"${text}" in the log`, () => log().includes(text) || log());
  return { directory, child, log, logged, exited: once(child, "exit") };
}

for (const [how, launcher] of [
  ["started through its launcher", [loop]],
  ["started by Node.js", []],
] as const) {
  describe(`supervise, ${how}`, () => {
    test("makes a slow fast shutdown immediate only on SIGQUIT", async (t) => {
      const { child, log, logged, exited } = start(t, { server: slowToStopServer, launcher });
      await logged("started");
      child.kill("SIGTERM");
      await logged("got INT");
      await waitFor(
        "two notes about the slow stop",
        () => log().split("waiting for the server to shut down").length > 2,
      );
      child.kill("SIGHUP");
      await logged("got HUP");
      assert.doesNotMatch(log(), /got QUIT/);
      child.kill("SIGQUIT");
      assert.deepEqual(await exited, [0, null]);
      assert.match(log(), /got QUIT\n.*\n\d{4}-\d\d-\d\dT[\d:]{8}\.\d{3}Z pg_replica supervise: stopped\n$/);
    });

    test("retries a failed prepare, and exits with 2 if it needs an operator", async (t) => {
      const prepare = 'printf "%s|" "$@"; echo; mkdir tried 2>/dev/null && exit 1; exit 2';
      const { directory, log, exited } = start(t, { server: "echo started", prepare, launcher });
      assert.deepEqual(await exited, [2, null]);
      assert.equal(log().split("\n")[0], `prepare|-D|${directory}|--bindir|${directory}|`);
      assert.match(log(), /status 1\n.*\n.*status 2\n.*needs an operator; exiting\n$/);
    });
  });
}

test("no JavaScript runtime remains between the launcher and the server", async (t) => {
  const { child, logged } = start(t, { server: `echo "parent $PPID, plan '$PG_REPLICA_PLAN'"; ${slowToStopServer}` });
  await logged(`parent ${child.pid}, plan ''`);
  assert.equal(readlinkSync(`/proc/${child.pid}/exe`), loop);
});

test("the launcher exits with its command's status if the command writes no plan", () => {
  assert.equal(spawnSync(loop, ["sh", "-c", "exit 2"]).status, 2);
  assert.equal(spawnSync(loop, ["cat"], { input: "a token", encoding: "utf8" }).stdout, "a token");
  assert.equal(spawnSync(loop, ["sh", "-c", "kill -TERM $PPID; exec sleep 60"]).signal, "SIGTERM");
  assert.equal(spawnSync(loop, ["/missing/node"]).status, 127);
});

test("the server is restarted even if the log volume is full", async (t) => {
  const { directory, child, exited } = start(t, { server: "echo >>starts; exit 1", logFile: "/dev/full" });
  await waitFor("a second start", () => readFileSync(join(directory, "starts")).length >= 2);
  child.kill("SIGTERM");
  assert.deepEqual(await exited, [0, null]);
});

test("a server that a signal ends is reported and restarted", async (t) => {
  const { log, logged } = start(t, { server: `mkdir once 2>/dev/null && kill -KILL $$; ${slowToStopServer}` });
  await logged("started");
  assert.match(log(), /\/postgres was terminated by SIGKILL\n.*the server exited with status 1\n/);
});

test("only a restart that the agent has requested skips the delay", async (t) => {
  const request = `import("${import.meta.resolve("../../../../src/postgres/server/postmaster.js")}")
    .then(({ skipRestartDelay }) => skipRestartDelay(process.ppid))`;
  const server = `mkdir once 2>/dev/null && '${process.execPath}' -e '${request}'; echo "start $(echo >>starts; wc -l <starts)"`;
  const { child, log, logged, exited } = start(t, { server, restartDelayMs: 3_600_000 });
  await logged("start 2");
  await waitFor("the second exit", () => log().split("the server exited").length > 2);
  await assert.rejects(
    waitFor("a third start", () => log().includes("start 3"), 300),
    /timed out/,
  );
  child.kill("SIGTERM");
  assert.deepEqual(await exited, [0, null]);
});

test("a prepare that ignores the request to stop is killed, and no server starts", async (t) => {
  const { child, log, logged, exited } = start(t, {
    server: "echo started",
    prepare: "trap '' TERM; echo busy; exec sleep 60",
  });
  await logged("busy");
  child.kill("SIGINT");
  assert.deepEqual(await exited, [0, null]);
  assert.match(log(), /killing it/);
  assert.doesNotMatch(log(), /started/);
});

test("each start uses the programs of the directory that prepare has named", async (t) => {
  const upgraded = join(root, "18");
  mkdirSync(upgraded);
  script(join(upgraded, "postgres"), 'echo "new server $PG_REPLICA_FOLLOWS_BINDIR"');
  script(join(upgraded, "pg_replica"), 'echo "new $1"; exit 2');
  const prepare = `mkdir pg_replica; echo ${upgraded} >pg_replica/bindir`;
  const { log, exited } = start(t, { server: "echo old server", prepare });
  await exited;
  assert.match(log(), /^new server 1\n.*\nnew prepare\n/);
});

const needsRoot = { skip: process.getuid?.() !== 0 && "needs root" };

test("the launcher gives up root if its command has", needsRoot, async (t) => {
  const server = `echo "$(id -u) $(id -G) $USER"; ${slowToStopServer}`;
  const { child, logged } = start(t, { server, first: "process.setuid(65534)" });
  await logged("65534 65534 nobody");
  assert.match(readFileSync(`/proc/${child.pid}/status`, "utf8"), /^Uid:(\t65534){4}$/m);
});

test("as process 1, it reaps orphans and lets the agent outlive the server", needsRoot, async (t) => {
  const server = `orphan=$(sh -c 'sleep 0.05 >/dev/null & echo $!'); while kill -0 $orphan 2>/dev/null; do sleep 0.02; done
    (while kill -0 $$ 2>/dev/null; do sleep 0.02; done; echo agent done) & kill -TERM 1; exec sleep 60`;
  const { log, exited } = start(t, { server, launcher: ["unshare", "--pid", "--kill-child", loop] });
  assert.deepEqual(await exited, [0, null]);
  assert.match(log(), /agent done\n(.*\n)*.*stopped\n$/);
});

test("failed starts are retried before an election would give the node up", () => {
  const cases = ["500, 0", "500, 1", "500, 2", "500, 3", "0, 5000", "500, 5000", "8000, 5"];
  const input = `#define main unused_main\n#include "extension/supervise.c"\n#undef main
    int main(void) { ${cases.map((one) => `printf("%d ", restart_delay(${one}));`).join("")} }`;
  execFileSync("cc", ["-I.", "-xc", "-o", join(root, "delays"), "-"], { input });
  const delays = execFileSync(join(root, "delays"), { encoding: "utf8" }).trim().split(" ").map(Number);
  assert.deepEqual(delays, [500, 500, 750, 1125, holderWaitMs(0) / 2, holderWaitMs(0) / 2, 8000]);
});
