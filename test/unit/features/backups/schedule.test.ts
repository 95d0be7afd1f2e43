import "../../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import { parseDocument } from "../../../../src/control/config/input.js";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { applyCommand } from "../../../../src/control/consensus/state.js";
import { diagnose } from "../../../../src/control/diagnosis/diagnosis.js";
import { groupByCause } from "../../../../src/control/diagnosis/problems.js";
import { reportedDamage } from "../../../../src/control/retention/archive-gaps.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import { describeArchiveGap, describeDamagedWal } from "../../../../src/control/state/history-texts.js";
import { type CheckName, type Finding, warning } from "../../../../src/control/values/findings.js";
import { cli } from "../../../../src/features/backups/cli/program.js";
import { canceledBy, type JobKind } from "../../../../src/features/backups/state/record.js";
import { dueJob } from "../../../../src/features/backups/state/schedule.js";
import { backupsView } from "../../../../src/features/backups/state/view.js";
import { steadyCluster } from "../../control/fixtures.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

const [minuteMs, hourMs, dayMs] = [60_000, 3_600_000, 86_400_000];
const sunday = Date.UTC(2030, 0, 6);
const token = { term: 1, index: 1 };
const repository = { location: "/backups", stanza: "main", options: { "repo1-cipher-pass": "sesame" } };

class Cluster {
  state: ControlState = { ...emptyControlState(), clusterId: "c", current: token };

  constructor(backup: object = {}) {
    this.apply({ type: "setRepository", repository });
    this.apply({ type: "configure", base: 0, document: parseDocument({ backup }), summary: "" });
  }

  apply(command: CommandBody, atMs = 0): string {
    const { state, outcome } = applyCommand(this.state, { ...command, atMs, by: "a" }, { term: 1, index: 2 });
    this.state = decodeState(encodeState(state));
    return outcome.ok ? "ok" : outcome.code;
  }

  start(kind: JobKind, atMs: number): number {
    const id = (this.state.backups?.jobs ?? 0) + 1;
    assert.equal(this.apply({ type: "startBackupJob", job: { id, kind, node: null } }, atMs), "ok");
    return id;
  }

  finish(id: number, kind: JobKind, atMs: number): string {
    const result = { label: `job ${id}`, kind: kind === "verify" ? "full" : kind, bytes: 1, text: "" } as const;
    return this.apply({ type: "finishBackupJob", id, token, result }, atMs);
  }

  fail(kind: JobKind, message: string): void {
    this.apply({ type: "failBackupJob", id: this.start(kind, sunday), message, isCanceled: false }, sunday);
  }

  /** The entries that `doctor` shows if the primary a and the standby b report these findings. */
  problems(a: readonly Finding[] = [], b: readonly Finding[] = []): string[] {
    const members = [fakeMember(1, "a", { findings: a }), fakeMember(2, "b", { findings: b }), fakeMember(3, "c")];
    const view = primaryView({ members, ...backupsView(this.state, new Map(), sunday + minuteMs) });
    return groupByCause(diagnose(view)).map(
      ({ level, cause }) => `${level} ${cause.node ?? "cluster"} ${cause.subject}`,
    );
  }

  /** Runs what is due, and returns it. */
  runDue(atMs: number): JobKind | null {
    const kind = dueJob(this.state, atMs);
    if (kind !== null) this.finish(this.start(kind, atMs), kind, atMs + 1 + Number(kind === "verify"));
    return kind;
  }
}

test("each scheduled interval has one backup, and missed intervals are skipped", () => {
  const cluster = new Cluster({ at: "mon 02:00", verify_every: "7d" });
  const hours = [1, 1, 1, 2, 3, 25, 26, 26, 26, 150, 150];
  assert.deepEqual(
    hours.map((hour) => cluster.runDue(sunday + hour * hourMs)),
    ["full", "verify", null, "incr", null, null, "full", "verify", null, "incr", null],
  );
});

test("a job is refused if another has run since it was decided, and its result if the primary has changed", () => {
  const cluster = new Cluster();
  cluster.runDue(sunday);
  assert.equal(cluster.apply({ type: "startBackupJob", job: { id: 1, kind: "full", node: null } }), "in-progress");
  const id = cluster.start("incr", sunday);
  cluster.state = { ...cluster.state, current: { term: 2, index: 9 } };
  assert.equal(cluster.finish(id, "incr", sunday), "stale-token");
  assert.equal(cluster.state.backups?.job?.id, id);
});

test("a failed backup is retried after a pause that doubles", () => {
  const cluster = new Cluster();
  let atMs = sunday;
  for (const pauseMs of [minuteMs, 2 * minuteMs, 4 * minuteMs]) {
    cluster.apply(
      { type: "failBackupJob", id: cluster.start("full", atMs), message: "no space", isCanceled: false },
      atMs,
    );
    atMs += pauseMs;
    assert.deepEqual([dueJob(cluster.state, atMs - 1), dueJob(cluster.state, atMs)], [null, "full"]);
  }
  assert.equal(cluster.state.history.filter(({ text }) => text.includes("no space")).length, 1);
  cluster.runDue(atMs);
  assert.deepEqual(cluster.state.backups?.failures, []);
});

test("a new generation, a gap in the archive and a corrected clock each make a backup due", () => {
  const cluster = new Cluster();
  cluster.runDue(sunday);
  const generation = { number: 2, token, operation: 1, holders: [], endLsn: "0/0" };
  assert.equal(dueJob({ ...cluster.state, generation }, sunday + 1), "full");
  assert.equal(dueJob(cluster.state, sunday - 30 * dayMs), "full");
  assert.equal(cluster.apply({ type: "recordBackupRange", token, after: "", range: null }), "stale-version");
  cluster.apply({ type: "recordBackupRange", token, after: "job 1", range: null });
  assert.deepEqual([dueJob(cluster.state, sunday + 2), dueJob(cluster.state, sunday + hourMs)], [null, "incr"]);
});

test("nothing is due with the schedule off", () => {
  assert.equal(new Cluster({ full_every: false, incremental_every: "off" }).runDue(sunday), null);
});

test("the view has no secret, and shows a backup as overdue after two intervals", () => {
  const cluster = new Cluster();
  cluster.runDue(sunday);
  const overdue = (days: number) => backupsView(cluster.state, new Map(), sunday + days * dayMs).backups?.overdue;
  assert.deepEqual([overdue(1.9), overdue(2.1)], [[], ["backup"]]);
  assert.doesNotMatch(JSON.stringify([backupsView(cluster.state, new Map(), 0), cluster.state.history]), /sesame/);
});

const reported = (check: CheckName, subject: string) => [warning(check, subject, "a problem", "Fix it.")];

test("doctor only warns while the first backup is on its way, and fails if none is coming", () => {
  const cluster = new Cluster();
  assert.deepEqual(cluster.problems(), ["warning cluster backup"]);
  assert.deepEqual(cluster.problems(reported("backup", "archive_command")), ["warning a archive_command"]);
  const id = cluster.start("full", sunday);
  assert.deepEqual(cluster.problems(), ["warning cluster backup"]);
  cluster.apply({ type: "failBackupJob", id, message: "broken", isCanceled: false }, sunday);
  assert.deepEqual(cluster.problems(), ["error cluster backup"]);
  assert.deepEqual(new Cluster({ full_every: false, incremental_every: "off" }).problems(), ["error cluster backup"]);
});

test("doctor fails once no backup reaches the present, but not because a later backup has failed", () => {
  const cluster = new Cluster();
  cluster.runDue(sunday);
  assert.deepEqual(cluster.problems(), []);
  cluster.fail("incr", "broken");
  assert.deepEqual(cluster.problems(), ["warning cluster backup"]);
  cluster.apply({ type: "recordBackupRange", token, after: "job 1", range: null });
  assert.deepEqual(cluster.problems(), ["error cluster backup"]);
});

test("doctor fails after a failed verification, unless that was canceled", () => {
  const cluster = new Cluster();
  cluster.runDue(sunday);
  cluster.fail("verify", "pg_amcheck found a problem");
  assert.deepEqual(cluster.problems(), ["error cluster verification"]);
  cluster.fail("verify", `${canceledBy}root`);
  assert.deepEqual(cluster.problems(), ["warning cluster verification"]);
});

test("doctor fails with one entry if the primary cannot read the repository or archive to it", () => {
  const cluster = new Cluster();
  cluster.runDue(sunday);
  const [unusable, stalled] = [reported("backup", "repository"), reported("archiver", "archive_command")];
  assert.deepEqual(cluster.problems([], unusable), ["warning b repository"]);
  assert.deepEqual(cluster.problems(stalled), ["error a archive_command"]);
  assert.deepEqual(cluster.problems(reported("archive", "timeline")), ["error a timeline"]);
  assert.deepEqual(cluster.problems(reported("backup", "archive_command")), ["error a archive_command"]);
  cluster.fail("incr", "broken");
  assert.deepEqual(cluster.problems([...stalled, ...unusable], unusable), ["error a repository"]);
  cluster.apply({ type: "setRepository", repository: null });
  assert.deepEqual(cluster.problems(stalled), ["warning a archive_command"]);
});

test("doctor shows no recoverable range on a standby cluster", () => {
  const cluster = new Cluster();
  cluster.runDue(sunday);
  const view = backupsView(cluster.state, new Map(), sunday);
  const text = (more: object) => cli.doctor?.({ ...view, ...more } as never)?.lines.join("\n") ?? "";
  assert.match(text({}), /^Recoverable: /m);
  assert.match(text({ standbyCluster: {} }), /^A standby cluster takes no backups\.[^\n]*$/);
});

test("the section is checked", () => {
  for (const backup of [{ full_every: "7" }, { at: "25:00" }, { keep: "0" }, { scratch_directory: "tmp" }])
    assert.throws(() => parseDocument({ backup }), /^ConfigError: backup\.\w+: expected/);
});

test("damaged WAL makes one backup due at once", () => {
  const cluster = new Cluster();
  const nowMs = sunday + 12 * hourMs;
  while (cluster.runDue(nowMs) !== null);
  cluster.apply({ type: "notice", text: `Node b ${describeArchiveGap(describeDamagedWal("0/200"))}.` }, nowMs + 1000);
  assert.deepEqual([cluster.runDue(nowMs + 2000), cluster.runDue(nowMs + 3000)], ["incr", null]);
});

test("a notice of damaged WAL gives its position, in the words that release 0.6.0 writes too", () => {
  const cluster = steadyCluster();
  const what =
    "keeps receiving damaged WAL after 0/200 and needs a re-clone, so the archived copy of that WAL may be damaged too; if the archive has a gap there, take a new base backup";
  assert.equal(describeArchiveGap(describeDamagedWal("0/200")), what);
  cluster.apply({ type: "notice", text: `Node b ${what}.` });
  assert.deepEqual(reportedDamage(cluster.state), [{ timeline: 2, lsn: "0/200" }]);
});
