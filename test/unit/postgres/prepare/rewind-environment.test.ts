import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { runRewind } from "../../../../src/postgres/server/tools.js";

test("pg_rewind inherits libpq's environment only when it connects to the source itself", async (context) => {
  const bindir = mkdtempSync(join(tmpdir(), "pg_replica-rewind-"));
  context.after(() => rmSync(bindir, { recursive: true }));
  writeFileSync(join(bindir, "pg_rewind"), '#!/bin/sh\necho "[$PGCHANNELBINDING] $*" > "$0.out"\n', { mode: 0o755 });
  process.env.PGCHANNELBINDING = "require";
  const invocation = async (isRelayed: boolean) => {
    await runRewind({ bindir, target: bindir, sourceDsn: "host=a user=replicator", isRelayed });
    return readFileSync(join(bindir, "pg_rewind.out"), "utf8");
  };
  assert.match(await invocation(false), /^\[require\] .* dbname=postgres/);
  assert.match(await invocation(true), /^\[\] /);
});
