import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, describe, test } from "node:test";
import { inChildProcess } from "../../../../src/agent/adapters/tasks/child.js";
import { type TaskOptions, type TaskRunner, taskCaller } from "../../../../src/agent/adapters/tasks/protocol.js";
import { endAbandonedTasks } from "../../../../src/agent/adapters/tasks/serve.js";
import { CommandError } from "../../../../src/agent/errors.js";
import { waitFor } from "../../../harness/wait.js";

/** Opens a program and deletes it, as a downgrade does to a running agent. */
function removedProgram(text: string): number {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  writeFileSync(join(directory, "tasks.cjs"), text);
  const fd = openSync(join(directory, "tasks.cjs"), "r");
  rmSync(directory, { recursive: true });
  after(() => closeSync(fd));
  return fd;
}

const stateDir = mkdtempSync(join(tmpdir(), "pgr-"));
after(() => rmSync(stateDir, { recursive: true }));

const caller = (runner: TaskRunner) =>
  taskCaller(runner, "", stateDir) as (name: string, input?: unknown, options?: TaskOptions) => Promise<unknown>;

const inChild = inChildProcess(
  removedProgram(`console.log("a preloaded module's line");
    Promise.all([
      import("${import.meta.resolve("../../../../src/agent/adapters/tasks/serve.js")}"),
      import("${import.meta.resolve("./sample-tasks.js")}"),
    ]).then(([{ serveTask }, { sampleTasks }]) => serveTask(async (name) => sampleTasks[name]));`),
);

describe("a task whose program was removed", () => {
  const run = caller(inChild);

  test("receives and returns JSON of any size", async () => {
    const text = "é\u2028\n".repeat(100_000);
    assert.deepEqual(await run("echo", { text, at: new Date(0) }), { text, at: "1970-01-01T00:00:00.000Z" });
  });

  test("fails with the class, code and hint of its error", async () => {
    const error = await run("refuse").catch((thrown: unknown) => thrown);
    assert(error instanceof CommandError);
    assert.deepEqual([error.code, error.message, error.hint, error.sqlstate], ["busy", "no", "Wait.", "55000"]);
  });

  test("reports progress, and cleans up before a canceled call settles", async () => {
    const controller = new AbortController();
    const seen: unknown[] = [];
    const onProgress = (value: unknown) => {
      seen.push(value);
      controller.abort();
    };
    await assert.rejects(run("wait", null, { signal: controller.signal, onProgress }), { name: "AbortError" });
    assert.deepEqual(seen, ["waiting", "cleaned up"]);
  });

  test("starts only when the tasks of the previous agent have ended", async () => {
    const last = join(stateDir, "last-write");
    const script = `(sh -c 'echo; sleep 1; : > ${last}' agent-task ${stateDir} swap &)`;
    await once(spawn("sh", ["-c", script]).stdout, "data");
    await run("echo");
    assert(existsSync(last));
  });
});

describe("the tasks of a series", () => {
  const run = caller(inChild);
  const inSeries = { isInSeries: true };

  test("share a process that no other task gets, and that ends by itself", async () => {
    const pid = await run("pid", null, inSeries);
    assert.equal(await run("pid", null, inSeries), pid);
    assert.notEqual(await run("pid"), pid);
    await waitFor("the process to end", () => !existsSync(`/proc/${pid}`));
  });

  test("run in different processes if they overlap", async () => {
    await run("pid", null, inSeries);
    const [first, second] = await Promise.all([run("pid", null, inSeries), run("pid", null, inSeries)]);
    assert.notEqual(first, second);
  });

  test("get a new process after an error or a cancellation", async () => {
    const first = await run("pid", null, inSeries);
    await assert.rejects(run("refuse", null, inSeries), { code: "busy" });
    const second = await run("pid", null, inSeries);
    const controller = new AbortController();
    const options = { ...inSeries, signal: controller.signal, onProgress: () => controller.abort() };
    await assert.rejects(run("wait", null, options), { name: "AbortError" });
    assert.equal(new Set([first, second, await run("pid", null, inSeries)]).size, 3);
  });
});

test("a hung task of the previous agent is killed, and another node's task is not", async () => {
  const start = async (directory: string) => {
    const child = spawn("sh", ["-c", "echo; read line", "agent-task", directory, "swap"]);
    await once(child.stdout, "data");
    return { child, exit: once(child, "exit") };
  };
  const [hung, other] = [await start(stateDir), await start(`${stateDir}2`)];
  await endAbandonedTasks(stateDir, new AbortController().signal, 0).finally(() => {
    for (const { child } of [hung, other]) child.kill("SIGTERM");
  });
  assert.deepEqual([(await hung.exit)[1], (await other.exit)[1]], ["SIGKILL", "SIGTERM"]);
});

test("the complete program serves tasks after it was removed", async () => {
  const run = caller(inChildProcess(removedProgram(readFileSync("dist/pg_replica.mjs", "utf8"))));
  await assert.rejects(run("echo"), /^Error: task "echo" does not exist/);
});

test("a task whose process dies fails with its last output", async () => {
  const run = caller(inChildProcess(removedProgram('console.error("out of memory"); process.exit(3)')));
  await assert.rejects(run("echo"), /the process for "echo" exited with status 3: out of memory/);
});
