import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { freePorts } from "../../../../src/cli/demo/free-ports.js";

async function tenTimesTen(): Promise<number[]> {
  const found: number[] = [];
  for (let time = 0; time < 10; time++) found.push(...(await freePorts(10)));
  return found;
}

async function inAnotherProcess(): Promise<number[]> {
  const module = new URL("../../../../src/cli/demo/free-ports.js", import.meta.url);
  const script = `import("${module}").then(async ({ freePorts }) => console.log(JSON.stringify(await freePorts(100))))`;
  const { stdout } = await promisify(execFile)(process.execPath, ["-e", script]);
  return JSON.parse(stdout) as number[];
}

test("a port is handed out only once, even while it is unused", async () => {
  const found = await tenTimesTen();
  assert.equal(new Set(found).size, 100);
});

test("concurrent processes use different port ranges", async () => {
  const own = await freePorts(10);
  const others = await inAnotherProcess();
  const [lowest, highest] = [Math.min(...others), Math.max(...others)];
  assert.deepEqual(
    own.filter((port) => port >= lowest && port <= highest),
    [],
  );
});
