import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { recordVariables } from "../../../../src/cli/container/creation-variables.js";
import { readContainer } from "../../../../src/cli/container/environment.js";

test("a change of a variable that applies only to a new node is reported once, and its removal never", (t) => {
  const volume = mkdtempSync(join(tmpdir(), "pgr-"));
  t.after(() => rmSync(volume, { recursive: true }));
  const variables = {
    PGDATA: join(volume, "node"),
    PG_REPLICA_NODE_ID: "a",
    PG_REPLICA_PEERS: "a,b,c",
    PG_REPLICA_JOIN_SECRET: "0123456789abcdef",
  };
  const start = (change: Record<string, string>) =>
    recordVariables(readContainer(Object.assign(variables, change), "/bin"), variables).join("\n");
  assert.equal(start({ POSTGRES_PASSWORD: "first" }), "", "a volume without a record has nothing to compare with");
  assert.equal(start({ POSTGRES_PASSWORD: "" }), "");
  assert.equal(start({ POSTGRES_PASSWORD: "first", PG_REPLICA_PEERS: "a,b,c,d" }), "");
  const changes = {
    POSTGRES_PASSWORD: "second",
    POSTGRES_USER: "shop",
    POSTGRES_DB: "shop",
    POSTGRES_HOST_AUTH_METHOD: "trust",
    POSTGRES_INITDB_ARGS: "--locale=C",
    POSTGRES_INITDB_WALDIR: "/wal/node",
    PG_REPLICA_MEMORY_SIZING: "off",
    PG_REPLICA_RESTORE: "--repo /backups",
    PG_REPLICA_PEERS: "a,b,d",
  };
  for (const [name, value] of Object.entries(changes))
    assert.match(start({ [name]: value }), new RegExp(`^warning: ${name} .*$`));
  assert.doesNotMatch(readFileSync(join(volume, "node.variables"), "utf8"), /second/);
});
