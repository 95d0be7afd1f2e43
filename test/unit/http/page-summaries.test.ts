import assert from "node:assert/strict";
import { test } from "node:test";
import { noSlots } from "../../../src/control/state/retention.js";
import { warning } from "../../../src/control/values/findings.js";
import { retentionView } from "../../../src/control/view/retention.js";
import type { BackupsView } from "../../../src/features/backups/state/view-types.js";
import { type PageState, pageState } from "../../../src/http/page-model.js";
import { activities, archiveSummary, backupSummary, poolerSummary, slotStatus } from "../../../src/page/summaries.js";
import { fakeMember, primaryView } from "./fake-view.js";

const stateOf = (changes: Parameters<typeof primaryView>[0] = {}) => pageState(primaryView(changes), false);
const gone = fakeMember(1, "a", { role: "stopped", state: "unreachable" });

test("poolers are listed, and a key without a pooler is no warning, as in a fleet that is scaled to zero", () => {
  assert.deepEqual(poolerSummary(stateOf({ poolers: ["app:6432"], poolerKeyCount: 1 })), {
    status: { text: "1 connected", tone: "good" },
    lines: ["app:6432"],
  });
  assert.equal(poolerSummary(stateOf({ poolerKeyCount: 1 }))?.status.tone, "idle");
  assert.equal(poolerSummary(stateOf())?.status.tone, "idle");
});

test("archiving shows the WAL that waits, and the node whose archiver has stalled", () => {
  assert.equal(archiveSummary(stateOf())?.status.text, "off");
  const archiving = retentionView({ archive: { fromLsn: "0/2000000", fromTimeline: 3 } });
  assert.deepEqual(archiveSummary(stateOf(archiving)), {
    status: { text: "on", tone: "good" },
    lines: ["WAL is archived up to 0/2000000; 16.0 MB is not archived yet."],
  });
  const stalled = fakeMember(1, "a", { findings: [warning("archiver", "archive_command", "it fails", "Fix it.")] });
  assert.equal(archiveSummary(stateOf({ ...archiving, members: [stalled] }))?.status.text, "problem on a");
  assert.deepEqual(archiveSummary(stateOf({ ...archiving, members: [gone] }))?.lines, [
    "WAL is archived up to 0/2000000.",
  ]);
});

test("backups show the last backup, the last verification and the recoverable range", () => {
  assert.equal(backupSummary(stateOf(), String), null);
  const backups: BackupsView = {
    location: "/backup",
    stanza: "main",
    lastBackup: { atMs: 5, kind: "incr", label: "last", bytes: 1 },
    lastVerification: { atMs: 3, node: "b", label: "first", text: "" },
    recoverable: { fromMs: 1, untilMs: 9 },
    running: null,
    failures: [],
    overdue: [],
    jobs: 2,
    ended: [],
  };
  const summary = (changes: Partial<BackupsView>) =>
    backupSummary(stateOf({ backups: { ...backups, ...changes } }), String);
  assert.deepEqual(summary({}), {
    status: { text: "good", tone: "good" },
    lines: ["Last backup: 5", "Last verification: 3", "Recoverable from 1 to 9"],
  });
  assert.equal(summary({ overdue: ["verification"] })?.status.text, "overdue");
  assert.equal(summary({ failures: [{ kind: "full", atMs: 7, message: "no space" }] })?.status.text, "failed");
  assert.deepEqual(summary({ lastBackup: null, lastVerification: null, recoverable: null }), {
    status: { text: "nothing to restore", tone: "bad" },
    lines: ["Last backup: none", "Last verification: none"],
  });
});

test("each slot says what a failover would do with it, and the view leaves out its snapshot", () => {
  const logical = { database: 5, plugin: "pgoutput", confirmedLsn: "0/3000100", snapshot: "c0ffee" };
  const slots = [
    { name: "barman", restartLsn: "0/3000048", catalogXmin: 0, token: "4.17" },
    { name: "cdc", restartLsn: null, catalogXmin: 7, token: "4.17", logical },
  ];
  const retention = retentionView({ slots: { ...noSlots, slots, native: ["sub"], lost: ["old"] } });
  assert.doesNotMatch(JSON.stringify(retention), /c0ffee/);
  const standby = fakeMember(2, "b", {
    foreignSlots: [{ name: "scratch", kind: "physical", isIdle: true }],
    findings: [warning("slots", "cdc", "it lacks WAL", "Wait.")],
  });
  const state = stateOf({ ...retention, members: [fakeMember(1, "a"), standby] });
  assert.deepEqual(
    state.slots?.map((slot) => [slot.name, slot.kind, slot.retainedBytes, slotStatus(slot).text]),
    [
      ["barman", "physical", 256, "carried over"],
      ["cdc", "logical", null, "problem on b"],
      ["sub", "logical", null, "synchronized by PostgreSQL"],
      ["old", "logical", null, "lost"],
      ["scratch", "physical", null, "stays on b"],
    ],
  );
});

test("switchovers, rejoins, tasks and schedules are listed as work in progress", () => {
  assert.deepEqual(activities(stateOf(), String), []);
  const members = [
    fakeMember(2, "b", { state: "rejoining", rejoinPercent: 40 }),
    fakeMember(3, "c", { scheduledRestart: { dueMs: 7 }, task: "copying files" }),
  ];
  const state = stateOf({ members, switchover: "a is draining", scheduled: { atMs: 9, from: "a", to: null } });
  assert.deepEqual(activities(state, String), [
    "Switchover: a is draining",
    "b is rejoining (40% done).",
    "c: copying files",
    "c will restart at 7.",
    "a will switch over at 9.",
  ]);
});

test("the page claims nothing about proxies if their feature reports nothing", () => {
  const { poolers: _poolers, ...state }: PageState = stateOf();
  assert.equal(poolerSummary(state), null);
});
