import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { readInheritedConfig } from "../../../../src/agent/adapters/provisioning/inherited-config.js";

test("a new node inherits the primary's settings, but not its site or tags", async (t) => {
  const pgdata = mkdtempSync(`${tmpdir()}/pg_replica-inherited-`);
  t.after(() => rmSync(pgdata, { recursive: true }));
  const configFile = `${pgdata}/pg_replica.conf`;
  writeFileSync(configFile, "work_mem = 7MB\npg_replica.site = east\npg_replica.tags = nosync\n");
  assert.deepEqual((await readInheritedConfig({ pgdata, configFile, bindir: "" })).nodeSettings, { work_mem: "7MB" });
});
