import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import {
  forgetBypassedTimelines,
  placeholderHistory,
  readHistory,
} from "../../../../src/postgres/wal/timeline-history.js";

test("a standby that knows a later timeline is promoted only if its replay position can be read", async (t) => {
  const pgdata = mkdtempSync(join(tmpdir(), "pg_replica-history-"));
  t.after(() => rmSync(pgdata, { recursive: true }));
  mkdirSync(join(pgdata, "pg_wal"));
  const history = "1\t0/3000000\tno recovery target specified\n";
  writeFileSync(join(pgdata, "pg_wal", "00000002.history"), history);
  const unobserved = async () => ({ inRecovery: null, timeline: null, replayLsn: null });
  const silent = () => Promise.reject(new Error("no answer"));
  const forgetAt = (lsn: string) => forgetBypassedTimelines(pgdata, 1, unobserved, async () => ({ timeline: 1, lsn }));

  await assert.rejects(forgetBypassedTimelines(pgdata, 1, unobserved, silent), /no answer/);
  await assert.rejects(forgetAt("0/0"), /has not begun to replay/);
  await forgetBypassedTimelines(pgdata, 2, unobserved, silent);
  await forgetAt("0/3000000");
  assert.equal(readHistory(pgdata, 2), history);
  await forgetAt("0/3000008");
  assert.equal(readHistory(pgdata, 2), placeholderHistory("", 1));
});
