import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { serversIn } from "../../../../src/postgres/os/processes.js";

test("a server is found by its executable, even after that was renamed, replaced or removed", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const program = join(directory, "postgres");
  copyFileSync("/bin/sleep", program);
  const server = spawn(program, ["60"], { cwd: directory });
  try {
    await once(server, "spawn");
    assert.deepEqual(serversIn(directory), [server.pid]);
    renameSync(program, `${program}.old`);
    assert.deepEqual(serversIn(directory), [server.pid]);
    rmSync(`${program}.old`);
    assert.deepEqual(serversIn(directory), [server.pid]);
  } finally {
    server.kill("SIGKILL");
  }
});
