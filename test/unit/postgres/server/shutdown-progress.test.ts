import assert from "node:assert/strict";
import { test } from "node:test";
import { parseTitle } from "../../../../src/postgres/server/shutdown-progress.js";

test("a process of a stopping server is recognized by its title, with or without a cluster name", () => {
  for (const [title, kind] of [
    ["checkpointer", "checkpointer"],
    ["checkpointer performing shutdown checkpoint", "checkpointer"],
    ["archiver", "archiver"],
    ["archiver archiving 000000010000000000000003", "archiver"],
    ["archiver failed on 00000002.history", "archiver"],
    ["walsender app shop ::1(5000) START_REPLICATION", "walsender"],
    ["archiver shop [local] idle", "other"],
    ["logger shop [local] idle", "other"],
    ["logger", undefined],
    ["syslogger", undefined],
    ["stats collector", undefined],
    ["io worker 2", undefined],
  ] as const) {
    for (const prefix of ["postgres: ", "postgres: 15/main: "])
      assert.equal(parseTitle(prefix + title)?.kind, kind, title);
  }
  assert.equal(parseTitle("node agent.js"), null);
});

test("a physical WAL sender's title gives its position", () => {
  assert.equal(parseTitle("postgres: walsender replicator 10.0.0.2(5000) streaming 1/A000028")?.sentLsn, "1/A000028");
});
