// The script of "helm test", with a stand-in for psql.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

test("the chart's test searches only pg_catalog when it logs in as the superuser", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const programs = { cat: "echo secret", psql: 'echo "$PGUSER $PGOPTIONS" >>logins; echo t' };
  for (const [name, text] of Object.entries(programs))
    writeFileSync(join(directory, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  const script = readFileSync("packaging/helm/scripts/test.sh", "utf8");
  const env = { PATH: `${directory}:${process.env.PATH}`, PGUSER: "app" };
  execFileSync("bash", ["-c", script, "test.sh", "db", "db-read", "3"], { cwd: directory, env });
  const logins = new Set(readFileSync(join(directory, "logins"), "utf8").trim().split("\n"));
  assert.deepEqual([...logins], ["app ", "postgres -c search_path=pg_catalog"]);
});
