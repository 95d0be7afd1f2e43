import assert from "node:assert/strict";
import { test } from "node:test";
import { type RecoveryConflict, ReplayWatch, replayFinding } from "../../../../../src/control/server/stalls/replay.js";
import type { StandbySample } from "../../../../../src/control/server/stalls/standby-sample.js";
import { everySecond, firstAt, lsnAt, standby, startup } from "./samples.js";

type Change = Partial<StandbySample>;

/** By default the standby has received more than it has replayed, and shows no wait event. */
function run(changeAt: (nowMs: number) => Change, conflict: RecoveryConflict = "none", lower: string[] = []) {
  const watch = new ReplayWatch();
  return everySecond(400, (nowMs) => {
    const sample = standby({ receiveLsn: "9/0", waitEvent: null, ...changeAt(nowMs) });
    const stall = watch.observe(sample, sample.receiveLsn ?? "9/0", nowMs);
    return stall && replayFinding(stall, conflict, lower);
  });
}

const stopped = { ...startup, state: "stopped" } as const;
const noReceiver = { receiver: null, receiveLsn: null };

for (const [what, change, conflict, text, blocks] of [
  ["a pause", { isPaused: true }, "none", /paused.*pg_wal_replay_resume/, []],
  ["a pause without a receiver", { isPaused: true, ...noReceiver }, "none", /paused/, []],
  ["a lock", {}, { pid: 42 }, /PID 42.*pg_terminate_backend\(42\)/, []],
  ["a buffer pin", {}, { pid: null }, /conflicts with a query.*max_standby_streaming_delay/, []],
  ["a snapshot", { waitEvent: "RecoveryConflictSnapshot" }, "unknown", /conflicts with a query/, []],
  ["restore_command", { waitEvent: "RestoreCommand" }, "none", /restore_command/, []],
  ["restore_command before PostgreSQL 15", { hasRestoreCommand: true, ...noReceiver }, "none", /restore_command/, []],
  ["an unknown wait", {}, "unknown", /does not report/, []],
  ["a hung disk", { startup: { ...startup, state: "io" } }, "unknown", /does not finish/, ["promotion"]],
  ["a hung process", {}, "none", /does not finish/, ["promotion"]],
  [
    "a stop while waiting for WAL",
    { startup: stopped, waitEvent: "RecoveryWalStream" },
    "none",
    /SIGCONT/,
    ["promotion"],
  ],
  ["a stop during a delay", { startup: stopped, waitEvent: "RecoveryApplyDelay" }, "none", /SIGCONT/, ["promotion"]],
] satisfies Array<[string, Change, RecoveryConflict, RegExp, string[]]>) {
  test(`replay that is held by ${what} is reported after 40 s, and ${blocks.length ? "blocks" : "allows"} promotion`, () => {
    const findings = run(() => change, conflict);
    assert.equal(firstAt(findings), 40);
    assert.match(`${findings[40]?.problem} ${findings[40]?.fix}`, text);
    assert.deepEqual([findings[40]?.blocks, findings[40]?.level], [blocks, blocks.length ? "error" : "warning"]);
    assert.deepEqual(findings[400], findings[40]);
  });
}

test("a pause for a lower setting does not advise resuming, which would stop the server", () => {
  const finding = run(() => ({ isPaused: true }), "none", ["max_connections"])[40];
  assert.match(finding?.problem ?? "", /higher max_connections/);
  assert.doesNotMatch(finding?.fix ?? "", /resume/);
});

test("a startup process that uses CPU time has five minutes for one record, unless it is in a conflict", () => {
  const busy = (nowMs: number) => ({ startup: { ...startup, cpuTicks: nowMs } });
  assert.equal(firstAt(run(busy)), 300);
  assert.equal(firstAt(run(busy, { pid: null })), 40);
});

test("a startup process that waits for a restartpoint has five minutes, unless it is stopped", () => {
  for (const waitEvent of ["CheckpointStart", "CheckpointDone"]) {
    assert.equal(firstAt(run(() => ({ waitEvent }))), 300);
    assert.equal(firstAt(run(() => ({ waitEvent, startup: stopped }))), 40);
  }
});

for (const [what, changeAt] of [
  ["has nothing to replay", () => ({ receiveLsn: "0/200", isPaused: true })],
  ["is catching up", (nowMs) => ({ replayLsn: lsnAt(nowMs) })],
  ["has received only part of a record", () => ({ waitEvent: "RecoveryWalStream" })],
  ["cannot reach its upstream", () => ({ waitEvent: "RecoveryRetrieveRetryInterval", ...noReceiver })],
  ["is delayed, and wakes up now and then", (nowMs) => ({ waitEvent: nowMs % 7000 ? "RecoveryApplyDelay" : null })],
  ["cancels conflicting queries every 30 s", (nowMs) => ({ replayLsn: lsnAt(nowMs - (nowMs % 30_000)) })],
] satisfies Array<[string, (nowMs: number) => Change]>) {
  test(`a standby that ${what} has no replay finding`, () => assert.equal(firstAt(run(changeAt)), -1));
}
