import assert from "node:assert/strict";
import { test } from "node:test";
import { commitsIn, ownMessagesIn } from "../../../../src/postgres/wal/lost-commits.js";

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

test("the extension's own transactions are told apart by their message", () => {
  const head =
    "rmgr: LogicalMessage len (rec/tot):     71/    71, tx:        742, lsn: 0/03000160, prev 0/03000128, desc: MESSAGE";
  const lines = [
    `${head} transactional, prefix "pg_replica.probe"; payload (0 bytes):`,
    `${head} transactional, prefix "outbox"; payload (2 bytes): 41 42`,
    `${head} non-transactional, prefix "pg_replica.record"; payload (0 bytes):`,
  ];
  assert.equal(ownMessagesIn(lines), 1);
});
