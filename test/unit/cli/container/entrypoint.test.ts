// The entry point, with stand-ins for the programs that it calls. test/integration/packaging/image.test.ts runs the real ones.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

test("a container's PGPASSWORD is kept for the init scripts, and reaches neither the clone nor the server", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const programs = {
    id: "echo 1",
    getent: "",
    ln: "",
    pg_replica: 'echo "$1: $PGPASSWORD, $PG_REPLICA_SCRIPT_PASSWORD"',
  };
  for (const [name, text] of Object.entries(programs))
    writeFileSync(join(directory, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  const env = { PATH: `${directory}:${process.env.PATH}`, PGDATA: join(directory, "node"), PGPASSWORD: "given" };
  const output = execFileSync("packaging/container/entrypoint.sh", ["postgres"], { env, encoding: "utf8" });
  assert.equal(output, "container-node: , given\nsupervise: , \n");
});
