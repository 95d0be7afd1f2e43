import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { countLoss } from "../../../../bench/busy/load.js";
import { figureTable, judge, type Round, type Row, type SystemName } from "../../../../bench/busy/result.js";

function rounds(system: SystemName, row: Row, outages: readonly number[], more: Partial<Round> = {}): Round[] {
  const usual = { hasWritten: true, hasMoved: true, acknowledged: 100, lost: 0, replayMs: 0, backMs: 9000, walMb: 50 };
  return outages.map((outageMs) => ({ system, row, outageMs, repair: "none", ...usual, ...more }));
}

/** Every target is met exactly. */
const atTheLimit = {
  crash: rounds("pg_replica", "crash", [900, 1200, 5999]),
  wal: rounds("pg_replica", "wal", [1440]),
  switchover: rounds("pg_replica", "switchover", [500]),
  host: rounds("pg_replica", "host", [7000, 8000, 9000], { replayMs: 1000 }),
  bare: rounds("bare", "crash", [700, 800, 5000], { lost: 2, backMs: null }),
  patroni: rounds("patroni", "crash", [2000, 2400, 20_000], { lost: 1, backMs: 18_000 }),
  patroniSwitchover: rounds("patroni", "switchover", [1000]),
  patroniHost: rounds("patroni", "host", [24_000]),
};

function verdicts(changes: Partial<typeof atTheLimit>) {
  return judge({ leaseMs: 3000, rounds: Object.values({ ...atTheLimit, ...changes }).flat() });
}

function assertMissesOnly(target: RegExp, changes: Partial<typeof atTheLimit>): void {
  const missed = verdicts(changes).filter(({ isMet }) => !isMet);
  assert.equal(missed.length, 1, JSON.stringify(missed));
  assert.match(missed[0]?.target ?? "", target);
}

describe("bench/busy: verdicts", () => {
  it("meets every target at its limit, whatever the baselines lose", () => {
    assert.deepEqual(
      verdicts({}).map(({ isMet }) => isMet),
      [true, true, true, true, true, true, true, true],
    );
  });

  it("misses a target for one lost commit in any row", () => {
    for (const row of ["crash", "switchover", "host", "wal"] as const)
      assertMissesOnly(/is lost/, {
        [row]: atTheLimit[row].map((round, at) => ({ ...round, lost: Number(at === 0) })),
      });
  });

  it("compares the median crash with bare PostgreSQL's, and each median with Patroni's", () => {
    assertMissesOnly(/1\.5 x bare/, { bare: rounds("bare", "crash", [799]) });
    assertMissesOnly(/crash is within half/, { patroni: rounds("patroni", "crash", [2399], { backMs: 18_000 }) });
    assertMissesOnly(/switchover/, { patroniSwitchover: rounds("patroni", "switchover", [999]) });
    assertMissesOnly(/a third/, { patroniHost: rounds("patroni", "host", [23_999]) });
  });

  it("compares a crash long after a checkpoint with pg_replica's own usual crash", () => {
    assertMissesOnly(/checkpoint/, { wal: rounds("pg_replica", "wal", [1441]) });
  });

  it("allows each lost host only the replay of its own round", () => {
    assertMissesOnly(/Every lost host/, { host: [...atTheLimit.host, ...rounds("pg_replica", "host", [7000, 8001])] });
  });

  it("misses a target for a round without a primary, however long replay took", () => {
    const failed = rounds("pg_replica", "host", [60_000], { hasWritten: false, replayMs: 60_000 });
    const found = verdicts({ host: [...atTheLimit.host, ...failed] }).filter(({ target }) => /lost host/.test(target));
    assert.deepEqual(
      found.map(({ isMet }) => isMet),
      [false, false],
    );
    assert.equal(figureTable({ leaseMs: 3000, rounds: failed })[1]?.[4], "no primary in 1");
  });

  it("misses a target if the nodes need more than half of Patroni's time to come back", () => {
    assertMissesOnly(/all nodes/, { crash: rounds("pg_replica", "crash", [1200], { backMs: 9001 }) });
  });

  it("gives no verdict on a target whose rounds were left out", () => {
    assert.deepEqual(
      verdicts({ bare: [], patroni: [], wal: [], host: [], switchover: [] }).map(({ isMet }) => isMet),
      [true, null, null, null, null, null, null, null],
    );
  });
});

describe("bench/busy: lost commits", () => {
  it("an unacknowledged commit of one client does not hide the loss of another's", () => {
    const byClient = (...counts: number[]) => new Map(counts.entries());
    assert.deepEqual(countLoss(byClient(5, 5, 1), byClient(6, 4)), { acknowledged: 11, lost: 2 });
  });
});
