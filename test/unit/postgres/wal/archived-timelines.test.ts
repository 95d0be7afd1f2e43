import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { archiveCommand } from "../../../../src/features/backups/state/shell-commands.js";
import { archivingProgram } from "../../../../src/postgres/checks/archive.js";
import { filesToArchive } from "../../../../src/postgres/wal/archive-status.js";
import { type ArchiveAnswer, ArchivedTimelines } from "../../../../src/postgres/wal/archived-timelines.js";
import { chooseTimeline, timelinesInArchive } from "../../../../src/postgres/wal/chosen-timeline.js";

/** A server that may archive timeline 2. The archive gives these answers in turn, and first at the agent's start. */
async function server(t: TestContext, ...answers: Array<Partial<ArchiveAnswer>>) {
  const pgdata = mkdtempSync(join(tmpdir(), "pg_replica-"));
  t.after(() => rmSync(pgdata, { recursive: true }));
  mkdirSync(join(pgdata, "pg_wal/archive_status"), { recursive: true });
  writeFileSync(join(pgdata, "pg_wal/archive_status/chosen_timeline"), "00000002\n");
  const usual = { found: [], foreign: [], failure: null, isLikeArchiver: true };
  const archive = new ArchivedTimelines(
    pgdata,
    async () => ({ ...usual, ...answers.shift() }),
    () => undefined,
  );
  await archive.firstAnswer;
  return { pgdata, archive };
}

const down = { failure: "no route to host" };

const unknown = { kind: "unknown", why: down.failure };
const taken = { found: [3], foreign: [3] };

test("the timelines of a forgotten history are skipped and kept, even if the archive fails afterwards", async (t) => {
  const { pgdata, archive } = await server(t, { found: [3, 4] }, down);
  assert.equal(archive.newest, 4);
  assert.deepEqual(await archive.obstacleTo(5, 3), unknown);
  assert.deepEqual(timelinesInArchive(pgdata).found, [3, 4]);
});

test("a promotion that did not know the archive waits for its answer, and a failure does not release a taken timeline", async (t) => {
  const { archive } = await server(t, down, down, taken, down, {});
  assert.deepEqual(await archive.obstacleTo(3, 3), unknown);
  assert.deepEqual(await archive.obstacleTo(3, 3), { kind: "taken" });
  assert.deepEqual(await archive.obstacleTo(3, 3), { kind: "taken" });
  assert.equal(await archive.obstacleTo(3, 3), null, "with a new archive");
});

test("the files of a taken timeline leave the queue when a later timeline is chosen", async (t) => {
  const { pgdata, archive } = await server(t, {}, taken, taken);
  const wanted = ["00000004.history", "000000020000000000000005", "000000040000000000000007"];
  for (const name of [...wanted, "00000003.history", "000000030000000000000006", "000000030000000000000007.partial"])
    for (const path of [name, `archive_status/${name}.ready`]) writeFileSync(join(pgdata, "pg_wal", path), "");
  assert.deepEqual(await archive.obstacleTo(3, 3), { kind: "taken" });
  assert.equal(await archive.obstacleTo(4, 3), null);
  await chooseTimeline(pgdata, 4);
  assert.deepEqual(filesToArchive(pgdata), wanted);
});

test("a restore_command that has never worked does not hold the primary back", async (t) => {
  const failing = { ...down, isLikeArchiver: false };
  const { archive } = await server(t, failing, failing);
  assert.equal(await archive.obstacleTo(3, 3), null);
});

test("a restore_command that has worked holds the primary back until it answers or is removed, also after a restart", async (t) => {
  const { pgdata } = await server(t, { isLikeArchiver: false });
  const failing = { ...down, found: [], foreign: [], isLikeArchiver: false };
  for (const next of [{ ...failing, failure: null }, null]) {
    let answer: ArchiveAnswer | null = failing;
    const archive = new ArchivedTimelines(
      pgdata,
      async () => answer,
      () => undefined,
    );
    assert.deepEqual(await archive.obstacleTo(3, 3), unknown);
    answer = next;
    assert.equal(await archive.obstacleTo(3, 3), null);
  }
});

test("pgBackRest is asked only if archiving cannot work while the question fails", () => {
  const programOf = (command: string, others: Record<string, string> = {}) =>
    archivingProgram(new Map(Object.entries({ archive_mode: "on", archive_command: command, ...others })));
  const plain = "pgbackrest --stanza=main archive-push %p";
  assert.equal(programOf(plain), "pgbackrest --stanza=main");
  assert.equal(programOf(`/usr/bin/${plain} && cp %p /second/%f`), "/usr/bin/pgbackrest --stanza=main");
  assert.equal(
    programOf(archiveCommand("main")),
    'pgbackrest --config="$PWD/pg_replica/pgbackrest.conf" --stanza=main',
  );
  for (const command of [
    "pgbackrest archive-push --stanza=main %p",
    `${plain} --config=/etc/other.conf`,
    `. /etc/keys && ${plain}`,
    `pgbackrest --stanza=main --no-online stanza-create; ${plain}`,
    `${plain} || true`,
  ])
    assert.equal(programOf(command), undefined, command);
  assert.equal(programOf(plain, { archive_mode: "off" }), undefined);
  assert.equal(programOf(plain, { archive_library: "basic_archive" }), undefined);
});
