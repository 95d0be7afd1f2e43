import assert from "node:assert/strict";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { segmentName } from "../../../../src/postgres/formats/wal-chain.js";
import { ArchiveBacklog } from "../../../../src/postgres/retention/archive-backlog.js";
import { filesToArchive, noteArchived, requeueDeferred } from "../../../../src/postgres/wal/archive-status.js";
import { noteTimelinesInArchive } from "../../../../src/postgres/wal/chosen-timeline.js";

const segment = (timeline: number, number: number) => segmentName(timeline, BigInt(number), 1n << 24n);
const inherited = ["00000002.history", segment(1, 2), segment(2, 3), segment(2, 4)];
const record = { fromLsn: "0/2000000", fromTimeline: 2 };
const complete = { fromLsn: "0/5000000", fromTimeline: 4 };

/** A primary on timeline 3, with an archiver that stops at the first failure, as PostgreSQL's does. */
function newPrimary(context: TestContext, timeline = 3) {
  const pgdata = mkdtempSync(join(tmpdir(), "pgr-backlog-"));
  const wal = join(pgdata, "pg_wal");
  context.after(() => rmSync(pgdata, { recursive: true }));
  mkdirSync(join(wal, "archive_status"), { recursive: true });
  writeFileSync(join(wal, `0000000${timeline}.history`), "1\t0/3000100\tfirst\n\n2\t0/5000100\tsecond\n");
  for (const name of [segment(1, 1), segment(1, 3), ...inherited.slice(1)]) writeFileSync(join(wal, name), "");
  const archive: string[] = [];
  const failures: string[] = [];
  let nowMs = 0;
  const backlog = new ArchiveBacklog(pgdata, {
    statistics: async () => ({
      archived: `${archive.length}`,
      failed: `${failures.length}`,
      lastArchived: archive.at(-1) ?? null,
      lastFailed: failures.at(-1) ?? null,
    }),
    wake: async () => undefined,
    now: () => nowMs,
  });
  const run = async (rounds: number, accepts: (name: string) => boolean, ownTimeline = timeline) => {
    const result = { record, warnings: [] as string[] };
    for (let round = 0; round < rounds; round++, nowMs += 10_000) {
      const progress = await backlog.advance(
        { lsn: "0/5000200", timeline, segmentBytes: 1 << 24 },
        record,
        ownTimeline,
      );
      result.record = progress.record;
      result.warnings.push(...progress.warnings);
      for (const name of filesToArchive(pgdata)) {
        (accepts(name) ? archive : failures).push(name);
        if (!accepts(name)) break;
        noteArchived(pgdata, name);
      }
    }
    return result;
  };
  /** As on a primary: only a file that is marked as archived may be removed, and one without a status is queued. */
  const checkpoint = () => {
    for (const name of inherited.slice(1).filter((one) => existsSync(join(wal, one)))) {
      const status = join(wal, "archive_status", name);
      if (existsSync(`${status}.done`)) for (const path of [join(wal, name), `${status}.done`]) rmSync(path);
      else writeFileSync(`${status}.ready`, "");
    }
  };
  return { pgdata, wal, archive, backlog, run, checkpoint };
}

test("the predecessors' files stay in the record during an outage of any length, and are archived after it", async (context) => {
  const { wal, archive, run } = newPrimary(context);
  assert.deepEqual(await run(50, () => false), { record, warnings: [] });
  assert.deepEqual(await run(10, () => true), { record: complete, warnings: [] });
  assert.deepEqual(archive.toSorted(), inherited.toSorted());
  assert.equal(readFileSync(join(wal, "00000002.history"), "utf8"), "1\t0/3000100\tfirst\n");
});

test("a file that a working archive rejects blocks no other, and is skipped with a warning", async (context) => {
  const { archive, run } = newPrimary(context);
  const accepts = (name: string) => name !== segment(1, 2);
  assert.equal((await run(4, accepts)).record.fromLsn, record.fromLsn);
  assert.deepEqual(archive, inherited.filter(accepts));
  const warnings: string[] = [];
  let rounds = 0;
  for (; warnings.length === 0; rounds++) {
    assert.ok(rounds < 100);
    archive.push(segment(3, 5 + rounds));
    warnings.push(...(await run(1, accepts)).warnings);
  }
  assert.ok(rounds >= 30, "it is tried for five minutes");
  assert.deepEqual((await run(1, accepts)).record, complete);
  assert.match(warnings.join(), /^skipped 000000010000000000000002/);
});

test("checkpoints remove no inherited segment while the archive takes only small files", async (context) => {
  const { wal, archive, backlog, run, checkpoint } = newPrimary(context);
  for (const name of inherited.slice(1)) writeFileSync(join(wal, "archive_status", `${name}.done`), "");
  backlog.hold({ lsn: "0/5000100", timeline: 3, segmentBytes: 1 << 24 }, record, 3);
  for (let round = 0; round < 100; round++) {
    if (round % 3 === 0) checkpoint();
    archive.push(`${segment(3, 5)}.00000028.backup`);
    assert.deepEqual((await run(1, (name) => name.endsWith(".history"))).warnings, []);
  }
  assert.deepEqual(await run(10, () => true), { record: complete, warnings: [] });
  assert.deepEqual(archive.filter((name) => !name.endsWith(".backup")).toSorted(), inherited.toSorted());
});

test("deferred files are queued again for the next start", async (context) => {
  const { pgdata, run } = newPrimary(context);
  await run(5, () => false);
  assert.deepEqual(filesToArchive(pgdata), []);
  requeueDeferred(pgdata);
  assert.deepEqual(filesToArchive(pgdata), inherited);
});

test("skipped timeline numbers get a history file that continues their predecessor", async (context) => {
  const { wal, archive, run } = newPrimary(context, 5);
  await run(2, () => true);
  assert.deepEqual(archive.slice(0, 3), ["00000002.history", "00000003.history", "00000004.history"]);
  assert.match(
    readFileSync(join(wal, "00000004.history"), "utf8"),
    /^1\t0\/3000100\tfirst\n2\tFFFFFFFF\/FFFFFFFF\t.*\n$/,
  );
});

test("a predecessor's timeline that the archive has from another history is skipped with a warning", async (context) => {
  const { pgdata, archive, run } = newPrimary(context);
  await noteTimelinesInArchive(pgdata, { found: [2], foreign: [2] });
  const result = await run(3, () => true);
  assert.deepEqual([archive, result.record], [[segment(1, 2)], complete]);
  assert.match(result.warnings.join(), /^skipped 3 .*from another history$/);
});

test("a restarted primary does not archive its own files again", async (context) => {
  const { archive, run } = newPrimary(context);
  await run(2, () => true, 2);
  assert.deepEqual(archive, [segment(1, 2)]);
});

test("a missing segment is reported once", async (context) => {
  const { wal, run } = newPrimary(context);
  rmSync(join(wal, segment(1, 2)));
  const { warnings } = await run(3, () => true);
  assert.equal(warnings.length, 1);
  assert.match(warnings.join(), /does not have 1 WAL file \(000000010000000000000002\)/);
});
