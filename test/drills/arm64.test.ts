// The fence's tests, on Debian's ARM64 server under QEMU.
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

const inRepository = (path: string) => fileURLToPath(new URL(`../../../${path}`, import.meta.url));

test("the library builds for ARM64, and fences writes there", () => {
  const pgConfig = execFileSync(inRepository("scripts/test-tools/arm64.sh"), ["--where"], { encoding: "utf8" }).trim();
  assert.match(execFileSync(pgConfig, ["--configure"], { encoding: "utf8" }), /--build=aarch64/);
  const { NODE_TEST_CONTEXT: _, ...environment } = process.env;
  const { status, stdout } = spawnSync(
    process.execPath,
    ["--test", "--test-reporter=tap", inRepository("build/test/integration/extension/fence.test.js")],
    { env: { ...environment, PG_CONFIG: pgConfig }, encoding: "utf8" },
  );
  assert.equal(status, 0, stdout);
  assert.match(stdout, /^ *ok \d+ - refuses: INSERT/m);
});
