import assert from "node:assert/strict";
import { test } from "node:test";
import { commitsIn, committedTransaction, markedTransaction } from "../../../../src/postgres/wal/lost-commits.js";

test("commits are counted, of prepared transactions too, and nothing else", () => {
  const lines = [
    "WAL statistics between 0/3000148 and 0/30F2E08:",
    "Type                                           N      (%)          Record size      (%)",
    "----                                           -      ---          -----------      ---",
    "Transaction/COMMIT                            12 ( 75.00)                  408 ( 80.00)",
    "Transaction/COMMIT_PREPARED                    3 ( 18.75)                  102 ( 20.00)",
    "Transaction/ABORT                              1 (  6.25)                   34 (  0.00)",
    "Transaction/PREPARE                            3 (  6.25)                   34 (  0.00)",
    "                                        --------",
    "Total                                         19",
  ];
  assert.equal(commitsIn(lines), 15);
  assert.equal(commitsIn([]), 0);
});

const record = (xid: number, description: string) =>
  `rmgr: Any         len (rec/tot):     71/    71, tx:        ${xid}, lsn: 0/03000160, prev 0/03000128, desc: ${description}`;

test("transactions without a client are told apart by their mark, or by the message of an older probe", () => {
  const lines = [
    record(741, "NOOP "),
    record(742, 'MESSAGE transactional, prefix "pg_replica.probe"; payload (0 bytes):'),
    record(743, 'MESSAGE transactional, prefix "outbox desc: NOOP"; payload (2 bytes): 41 42'),
    record(744, 'MESSAGE non-transactional, prefix "pg_replica.record"; payload (0 bytes):'),
    record(0, "NOOP "),
  ];
  assert.deepEqual(lines.map(markedTransaction), ["741", "742", null, null, null]);
});

test("only a commit record ends a marked transaction", () => {
  const lines = [record(741, "COMMIT 2030-01-31 14:05:00 UTC"), record(742, "ABORT 2030-01-31 14:05:00 UTC")];
  assert.deepEqual(lines.map(committedTransaction), ["741", null]);
});
