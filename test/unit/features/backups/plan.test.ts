import assert from "node:assert/strict";
import { test } from "node:test";
import { type BackupSet, groupPeriods, type StoredDatabase } from "../../../../src/features/backups/state/contents.js";
import { chooseExpiry, type Retention, undoMs } from "../../../../src/features/backups/state/expiry.js";
import { listContents, rangeOf } from "../../../../src/features/backups/state/listing.js";
import { isForeign, rivalOf } from "../../../../src/features/backups/state/ownership.js";
import { choosePlan, Overtaken, type Stop } from "../../../../src/features/backups/state/plan.js";
import { ArchivedSegments } from "../../../../src/features/backups/state/segments.js";
import { parseTarget } from "../../../../src/features/backups/state/target.js";
import { labelZone } from "../../../../src/features/backups/tasks/backup.js";
import { sftpFaultsOf, whyTooOld } from "../../../../src/features/backups/tasks/pgbackrest.js";
import { whenArrived } from "../../../../src/features/backups/tasks/plan-restore.js";

const hourMs = 3_600_000;
const lsn = (segment: number) => `0/${segment.toString(16).toUpperCase()}000100`;
const at = (hour: number): Stop => ({ kind: "time", time: `hour ${hour}`, atMs: hour * hourMs });

/** It lies in one segment. Segment N of timelines 1 and 2 is archived at hour N. */
function backup(label: string, timeline: number, segment: number, hour = segment): BackupSet {
  const position = { startLsn: lsn(segment), stopLsn: lsn(segment), stoppedAtMs: hour * hourMs };
  return { label, kind: "full", timeline, ...position, bytes: 1, storedBytes: 1, job: null };
}

type Times = Map<number, Map<number, number>>;

/** @param times by timeline and segment. Each timeline has one directory. */
function segmentsOf(times: Times): ArchivedSegments {
  const directories = [...times].map(
    ([timeline, times]) => [`0000000${timeline}00000000`, { listedAtMs: 0, isRemembered: false, times }] as const,
  );
  return new ArchivedSegments(new Map(directories), 2 ** 24);
}

/** A failover in segment 4 lost the backup "lost". At hour 10, a restore went back to segment 3. */
function repository(missing = 0) {
  const archived = (from: number, to: number, delay = 0) =>
    new Map(
      Array.from({ length: to - from + 1 }, (_, index) => from + index)
        .filter((segment) => segment !== missing)
        .map((segment) => [segment, (segment + delay) * hourMs]),
    );
  const times: Times = new Map([
    [1, archived(1, 5)],
    [2, archived(4, 10)],
    [3, archived(3, 6, 8)],
  ]);
  const database: StoredDatabase = {
    archiveId: "15-1",
    major: 15,
    systemIdentifier: "7",
    segmentBytes: 2 ** 24,
    superuser: "postgres",
    backups: [backup("first", 1, 2), backup("lost", 1, 5), backup("second", 2, 7), backup("third", 3, 5, 13)],
    segments: segmentsOf(times),
  };
  const abandoned = { database, timeline: 2, forks: [{ timeline: 1, lsn: lsn(4) }], startedAtMs: 0 };
  const current = { database, timeline: 3, forks: [{ timeline: 1, lsn: lsn(3) }], startedAtMs: 10 * hourMs };
  return { databases: [database], branches: [abandoned, current], newestTimeline: 3, abandoned, times };
}

function chosen(stop: Stop, contents = repository()): string {
  const plan = choosePlan(contents, stop, 100 * hourMs);
  return `${plan.backup.label} on ${plan.timeline}`;
}

test("a time is restored on the branch that was the cluster's then, from a backup of that branch", () => {
  assert.equal(chosen(at(6)), "first on 2");
  assert.equal(chosen(at(9)), "second on 2");
  assert.equal(chosen(at(11)), "first on 3");
  assert.equal(chosen({ kind: "latest" }), "third on 3");
});

test("damaged WAL ends the range of the histories that contain it, until the next backup", () => {
  const fromHour = (timeline: number, segment: number) => {
    const { abandoned } = repository();
    const database = { ...abandoned.database, damagedWal: [{ timeline, lsn: lsn(segment) }] };
    const range = rangeOf({ ...abandoned, database });
    return range && range.fromMs / hourMs;
  };
  assert.deepEqual([fromHour(1, 3), fromHour(2, 6), fromHour(2, 8)], [7, 7, null]);
  // The failover has discarded the first, and the second is on another branch.
  assert.deepEqual([fromHour(1, 5), fromHour(3, 8)], [2, 2]);
});

/** At hour 12, force-quorum began timeline 4 in segment 11, which timeline 2 and its short-lived successor never completed. */
function afterForceQuorum(ofSuccessor = [11, 12], lastOfOld = 10) {
  const { abandoned, times } = repository();
  times.get(2)?.set(lastOfOld, 10 * hourMs);
  times.set(4, new Map(ofSuccessor.map((segment) => [segment, 13 * hourMs])));
  const database = { ...abandoned.database, segments: segmentsOf(times) };
  const forks = [...abandoned.forks, { timeline: 2, lsn: lsn(11) }, { timeline: 3, lsn: lsn(11) }];
  const old = { ...abandoned, database };
  const branches = [old, { database, timeline: 4, forks, startedAtMs: 12 * hourMs }];
  return { databases: [database], branches, newestTimeline: 4, abandoned: old, times };
}

test("a time just before force-quorum is restored along the new cluster's timeline, and is listed", () => {
  const contents = afterForceQuorum();
  assert.equal(chosen(at(11), contents), "second on 4");
  assert.deepEqual(listContents(contents).recoverable, [
    { timeline: 4, from: "1970-01-01 02:00:00+00", until: "1970-01-01 13:00:00+00" },
  ]);
});

test("a time stays on the earlier branch if its successor has abandoned archived WAL, or follows a gap", () => {
  for (const contents of [afterForceQuorum([11, 12], 11), afterForceQuorum([12])])
    assert.equal(chosen(at(9), contents), "second on 2");
});

test("a WAL position is refused only where two branches differ", () => {
  assert.equal(chosen({ kind: "lsn", lsn: lsn(3) }), "first on 3");
  assert.equal(chosen({ kind: "lsn", lsn: lsn(9) }), "second on 2");
  assert.throws(() => chosen({ kind: "lsn", lsn: lsn(6) }), /exists on timelines 2 and 3/);
  const withGap = repository();
  withGap.times.get(3)?.delete(4);
  assert.throws(() => chosen({ kind: "lsn", lsn: "0/4000000" }, withGap), /exists on timelines 1 and 3/);
});

test("a target before the oldest backup, in the future or behind a gap is refused", () => {
  assert.throws(() => chosen(at(1)), /the oldest backup ended/);
  assert.throws(() => chosen(at(101)), /in the future/);
  assert.throws(() => chosen(at(20)), /the archive ends/);
  assert.throws(() => chosen(at(9.5), repository(8)), /has a gap at 0\/8000000/);
});

/** Timeline 2 has segments 6 to 8, and these later ones. */
function overtaken(later: readonly number[], atMs = Date.now(), changes: Partial<StoredDatabase> = {}) {
  const contents = repository();
  const times: Times = new Map([[2, new Map([6, 7, 8, ...later].map((segment) => [segment, atMs]))]]);
  const database = { ...contents.abandoned.database, unsentFrom: 0, segments: segmentsOf(times), ...changes };
  const history = { ...contents.abandoned, database };
  const plan = (stop: Stop, neededThrough?: number) =>
    choosePlan(contents, stop, atMs, history, undefined, neededThrough).archivedToLsn;
  return { history, plan, times };
}

test("a restore gives up the WAL after a missing segment only if it is told the position", () => {
  const refusal = { message: /has a gap at 0\/9000000/, hint: /--to 0\/9000000 --timeline 2/ };
  for (const unsentFrom of [0, undefined]) {
    const { plan } = overtaken([10, 11], Date.now(), { unsentFrom });
    assert.throws(() => plan({ kind: "latest" }), refusal);
    assert.throws(() => plan({ kind: "lsn", lsn: "0/9000001" }), refusal);
    assert.equal(plan({ kind: "lsn", lsn: "0/9000000" }), "0/9000000");
  }
});

test("a restore waits for the segments that its first reading lacks, but not for a busy primary's later ones", async () => {
  let count = 0;
  const latest = (readings: readonly number[][], atMs?: number) => {
    count = 0;
    const attempt = async (neededThrough?: number) =>
      overtaken(readings[count++] ?? readings.at(-1) ?? [], atMs).plan({ kind: "latest" }, neededThrough);
    return whenArrived(attempt, undefined, { pauseMs: 0, stallLimitMs: 0 });
  };
  assert.equal(
    await latest([
      [10, 12],
      [9, 10, 12, 14],
      [9, 10, 11, 12, 14],
    ]),
    "0/D000000",
  );
  await assert.rejects(latest([[10], [10, 11]]), Overtaken);
  assert.equal(count, 2);
  await assert.rejects(latest([[10]], Date.now() - hourMs), Overtaken);
  assert.equal(count, 1);
});

test("a missing segment ends the listed times while it may be on its way, and is otherwise a gap", () => {
  const fromHour = ({ history }: ReturnType<typeof overtaken>) => (rangeOf(history)?.fromMs ?? 0) / hourMs;
  const backups = [backup("second", 2, 7)];
  assert.equal(fromHour(overtaken([10], 0, { backups, unsentFrom: 9 })), 7);
  // The primary has archived it.
  assert.equal(fromHour(overtaken([10], 0, { backups, unsentFrom: 10 })), 0);
  assert.equal(fromHour(overtaken([10], 0, { backups, unsentFrom: undefined })), 0);
  assert.equal(fromHour(overtaken([10, 200], 0, { backups })), 0);
  assert.equal(fromHour(overtaken([10], 0, { backups: [...backups, backup("later", 2, 10)] })), 10);
  const slow = overtaken([10], 0, { backups });
  slow.times.get(2)?.set(11, hourMs);
  assert.equal(fromHour(slow), 0);
});

test("a new primary's WAL may overtake its backlog, but is not restored without it", () => {
  const contents = repository();
  const times: Times = new Map([
    [
      1,
      new Map([
        [1, hourMs],
        [2, 2 * hourMs],
      ]),
    ],
    [2, new Map([[4, 4 * hourMs]])],
  ]);
  const database = {
    ...contents.abandoned.database,
    backups: [backup("first", 1, 2)],
    unsentFrom: 0,
    segments: segmentsOf(times),
  };
  const history = { ...contents.abandoned, database };
  assert.deepEqual(rangeOf(history), { fromMs: 2 * hourMs, untilMs: 2 * hourMs });
  assert.throws(() => choosePlan(contents, { kind: "latest" }, 100 * hourMs, history), /has a gap at 0\/3000000/);
});

test("the recoverable range begins after the last gap", () => {
  assert.deepEqual(rangeOf(repository().abandoned), { fromMs: 2 * hourMs, untilMs: 10 * hourMs });
  assert.equal(rangeOf(repository(6).abandoned)?.fromMs, 7 * hourMs);
  assert.equal(rangeOf(repository(8).abandoned), null);
});

/** By default, long after the restore. */
function expired(amount: number, more: Partial<Retention> = {}, contents = repository(), nowMs = 2 * undoMs) {
  const retention = { keep: { amount, unit: "backups" }, isChosen: true, accepted: "third", verified: null } as const;
  return chooseExpiry(contents, { ...retention, ...more }, nowMs)?.expired.join();
}

test("retention does not count a backup that a failover has lost, or that the cluster has not accepted", () => {
  assert.deepEqual(
    [1, 2, 3, 9].map((amount) => expired(amount)),
    ["first,lost,second", "first,lost", "", ""],
  );
  assert.equal(expired(2, { accepted: "second" }), "");
  assert.equal(expired(1, { accepted: "gone" }), undefined);
});

test("retention by days keeps the backup from which the first of those days is restored", () => {
  assert.equal(expired(0, { keep: { amount: 14, unit: "days" } }, repository(), (14 * 24 + 8) * hourMs), "first,lost");
});

test("the commits that a restore has discarded stay restorable for a week", () => {
  assert.equal(expired(1, {}, repository(), undoMs), "lost");
});

test("the last sound backup and the last verified one do not expire", () => {
  const contents = repository();
  Object.assign(contents.abandoned.database, { damaged: ["second", "third"] });
  assert.equal(expired(1, {}, contents), "lost,second");
  assert.equal(expired(1, { verified: "second_incremental" }), "first,lost");
});

test("the default retention keeps seven days, however many backups are taken in them", () => {
  const contents = repository();
  for (const backup of contents.abandoned.database.backups) Object.assign(backup, { job: "own" });
  const withoutRestore = {
    ...contents,
    branches: contents.branches.map((branch) => ({ ...branch, startedAtMs: -undoMs })),
  };
  const after = (hours: number, isChosen = false) => expired(2, { isChosen }, withoutRestore, hours * hourMs);
  assert.deepEqual(
    [after(24), after(7 * 24 + 3), after(7 * 24 + 8), after(1000)],
    ["", "", "first,lost", "first,lost"],
  );
  assert.equal(after(24, true), "first,lost");
});

test("the default retention removes no backup that pg_replica did not take", () => {
  assert.equal(expired(1, { isChosen: false }), "");
});

test("the list leaves out a backup that a failover has lost, and one without its WAL", () => {
  const { backups, warnings } = listContents(repository(7));
  assert.deepEqual([backups.map(({ label }) => label), warnings.length], [["first", "third"], 2]);
});

test("a backup is labeled in UTC unless an earlier label is ahead of that", () => {
  const zoneAfter = (label: string) => labelZone(["backup.info", label], Date.parse("2030-01-31T12:00:00Z"));
  assert.equal(zoneAfter("20300131-115900F"), "UTC-0:00");
  assert.equal(zoneAfter("20300101-000000F_20300131-210430I"), "UTC-9:05");
});

test("a timeline without a record continues a branch only if that branch goes on after it", () => {
  const periods = ["a", null, "a", null, "b", "b"].map((branch, index) => ({
    timeline: index + 1,
    startedAtMs: index,
    branch,
  }));
  const branches = groupPeriods(periods, (timeline) => timeline !== 6);
  assert.deepEqual(
    branches.map(({ timeline, startedAtMs }) => [timeline, startedAtMs]),
    [
      [3, 0],
      [4, 3],
      [5, 4],
    ],
  );
});

test("a target is a time only with an offset from UTC", () => {
  const time = { kind: "time", time: "2030-01-31 12:35:00.123456+00", atMs: Date.UTC(2030, 0, 31, 12, 35, 0, 123) };
  assert.deepEqual(parseTarget("2030-01-31T14:05:00.123456+01:30"), time);
  for (const text of ["2030-01-31 14:05", "2030-01-31", "2030-01-31 14:05 IST", "14:05", "01/02/2030", "2 hours ago"])
    assert.throws(() => parseTarget(text), /is ambiguous/, text);
  assert.throws(() => parseTarget("2030-02-30 14:05Z"), /does not exist/);
  assert.deepEqual(parseTarget("a/00b"), { kind: "lsn", lsn: "A/B" });
  assert.deepEqual(parseTarget("name:latest"), { kind: "name", name: "latest" });
  assert.throws(() => parseTarget(""), /invalid restore target/);
});

test("a time is read as logs and programs print it", () => {
  for (const text of [
    "2030-01-31 13:05:00.000 GMT",
    "2030-01-31T13:05:00.000000999Z",
    "2030-01-31T14:05:00,000+01:00",
    "2030-01-31 14:05:00 +0100 CET",
    "2030-01-31 14:05+1",
    "2030-01-31 18:35 Asia/Kolkata",
    "2030-01-31 13:05 Europe/London",
    "Thu 2030-01-31 13:05:00 UTC",
    "Thu Jan 31 01:05:00 PM UTC 2030",
    "Thu Jan 31 08:05:00 2030 -0500",
    "Thu, 31 Jan 2030 13:05:00 GMT",
  ]) {
    const target = parseTarget(text);
    assert.equal(target.kind === "time" && target.atMs, Date.UTC(2030, 0, 31, 13, 5), text);
  }
  for (const text of [
    "2030-10-27 02:30 Europe/Berlin",
    "2030-01-31 14:05 UTC+1",
    "2030-01-31 14:05+130",
    "Jan 31 14:05:00",
    "31 January 2030",
  ])
    assert.throws(() => parseTarget(text), /is ambiguous/, text);
  assert.throws(() => parseTarget("2030-03-31 02:30 Europe/Berlin"), /does not exist/);
  assert.throws(() => parseTarget("2030-01-31 02:30 Europe/Atlantis"), /not recognized/);
  for (const name of ["may release", "friday deploy", "before 14:05"])
    assert.deepEqual(parseTarget(name), { kind: "name", name });
});

test("a named backup is used only if it precedes the target on its history", () => {
  const from = (label: string, stop: Stop) => choosePlan(repository(), stop, 100 * hourMs, undefined, label);
  assert.equal(from("first", { kind: "latest" }).backup.label, "first");
  assert.throws(() => from("lost", at(9)), /has no backup "lost" before it/);
  assert.throws(() => from("second", at(6)), /has no backup "second" before it/);
});

const recordsOf = (writers: Record<number, string>) =>
  Object.entries(writers).map(([timeline, writer]) => ({
    timeline: Number(timeline),
    startedAtMs: 0,
    branch: `${writer}_1_0`,
  }));

test("a cluster's history includes its predecessor's timelines, but not those of a cluster made from it", () => {
  const recorded = recordsOf({ 1: "former", 3: "own", 5: "drill", 7: "own" });
  const foreignTo = (id: string) => [1, 2, 3, 4, 5, 6, 7, 8].filter((timeline) => isForeign(recorded, timeline, id));
  assert.deepEqual(foreignTo("own"), [4, 5]);
  assert.deepEqual(foreignTo("unrecorded"), []);
});

test("a branch needs --timeline if the cluster that it was made from has gone on archiving", () => {
  const contents = repository();
  const branch = contents.branches[1] ?? assert.fail();
  const recorded = recordsOf({ 2: "original", 3: "drill" });
  assert.equal(rivalOf(recorded, branch), undefined);
  const overlapping = { ...branch, startedAtMs: 9 * hourMs };
  assert.equal(rivalOf(recordsOf({ 2: "original", 3: "original" }), overlapping), undefined);
  const branches = [contents.abandoned, { ...overlapping, rival: rivalOf(recorded, overlapping) }];
  assert.throws(() => chosen({ kind: "latest" }, { ...contents, branches }), /the original on timeline 2/);
  assert.equal(chosen(at(8), { ...contents, branches }), "second on 2");
});

test("pgBackRest must be new enough for the server", () => {
  assert.equal(whyTooOld("2.45", 15), null);
  assert.equal(whyTooOld("2.100.0", 18), null);
  assert.equal(whyTooOld("2.60.0", 19), null);
  assert.match(whyTooOld("2.59.1", 19) ?? "", /needs 2\.60/);
  assert.equal(whyTooOld("2.53", 17), "pgBackRest 2.53 is too old; PostgreSQL 17 needs 2.53.1 or later");
});

test("the default retention removes the backups that pg_replica took, and only those", () => {
  const contents = repository();
  Object.assign(contents.databases[0]?.backups[0] ?? {}, { job: "cluster/1" });
  assert.equal(expired(1, { isChosen: false }, contents), "first");
});

test("an incremental backup neither counts toward the retention nor expires on its own", () => {
  const contents = repository();
  const [database] = contents.databases;
  const incremental = (full: BackupSet): BackupSet => ({ ...full, label: `${full.label}_later`, kind: "incr" });
  Object.assign(database ?? {}, { backups: database?.backups.flatMap((full) => [full, incremental(full)]) });
  assert.equal(expired(2, {}, contents), "first,lost");
});

test("each fault of pgBackRest with SFTP is named until the version that fixes it", () => {
  assert.match(sftpFaultsOf("2.50") ?? "", /^pgBackRest 2\.50 is very slow .*, and cannot replace a file/);
  assert.match(sftpFaultsOf("2.52.1") ?? "", /^pgBackRest 2\.52\.1 cannot replace a file/);
  assert.deepEqual(["2.53", "2.55.1"].map(sftpFaultsOf), [null, null]);
});
