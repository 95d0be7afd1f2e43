import assert from "node:assert/strict";
import { test } from "node:test";
import { DataCheck, type DataCheckOptions } from "../../../../src/agent/server/data-check.js";
import type { PageSearch } from "../../../../src/postgres/wal/pages-ahead.js";
import { SteppedClock } from "../stepped-clock.js";

/** A former primary that has finished its crash recovery, and whose search has begun. */
function searching() {
  const clock = new SteppedClock();
  const warnings: string[] = [];
  const observation = { reachable: true, inRecovery: true };
  const result = Promise.withResolvers<string | null>();
  const searches: PageSearch[] = [];
  const findFileAhead = (search: PageSearch) => {
    searches.push(search);
    return result.promise;
  };
  const check = new DataCheck({
    selfName: "a",
    clock,
    log: { info: () => {}, warning: (text: string) => warnings.push(text) },
    config: () => ({ kind: "data", server: { lastStop: "crash" } }),
    state: () => ({ members: [{ kind: "data" }, { kind: "data" }] }),
    server: { findFileAhead },
    record: { promotedUnder: null, pointedAt: null, rejoinUnder: () => null },
    serverStatus: { observation },
    serverMonitor: { sample: { replayDone: true, replayLsn: "0/500" } },
    onVerdict: () => {},
  } as unknown as DataCheckOptions);
  check.poll();
  const search = searches[0] ?? assert.fail("the search has not begun");
  const shown = () => check.findings.map(({ problem, fix }) => `${problem}. ${fix}`).join();
  return { clock, warnings, observation, result, search, check, shown };
}

test("a long search is a finding until it ends", async () => {
  const { clock, result, check, shown } = searching();
  assert.equal(shown(), "");
  await clock.advance(10_000);
  assert.match(shown(), /until it has checked its data files.*failover --candidate a --allow-data-loss/);
  result.resolve(null);
  await clock.advance(1);
  assert.deepEqual([check.verdict.kind, shown()], ["sound", ""]);
});

test("a file that cannot be read is a finding at once, for as long as the attempts fail", async () => {
  const { clock, search, shown } = searching();
  void search.onUnreadable?.(new Error('could not read file "base/5/2"'));
  assert.match(shown(), /could not read file "base\/5\/2".*pg_replica reinit a/);
  await clock.advance(11_000);
  assert.doesNotMatch(shown(), /could not read/);
});

test("lost WAL is a finding", async () => {
  const { clock, result, shown } = searching();
  result.resolve("base/5/2");
  await clock.advance(1);
  assert.match(shown(), /has lost the WAL after 0\/500/);
});

test("a promotion ends the search, and the new pages raise no alarm", async () => {
  const { clock, warnings, observation, result, search, check } = searching();
  observation.inRecovery = false;
  check.poll();
  assert.equal(search.signal?.aborted, true);
  result.resolve("base/5/2");
  await clock.advance(1);
  assert.deepEqual([check.verdict.kind, warnings], ["sound", []]);
});
