// How `prepare` handles unarchived WAL when the archive fails around a failover.
// @postgres 14 16
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { formatLsn } from "../../../src/control/values/lsn.js";
import { segmentOf } from "../../../src/postgres/formats/wal-chain.js";
import { startTimeOf } from "../../../src/postgres/os/processes.js";
import { archiveLeftovers } from "../../../src/postgres/prepare/archive.js";
import { filesToArchive } from "../../../src/postgres/wal/archive-status.js";
import { type LeftoverRequest, LeftoverWal } from "../../../src/postgres/wal/leftover-wal.js";
import { bindir, own, temporaryDirectory } from "../../harness/installation.js";
import { needsPostgres } from "../../harness/versions.js";
import { waitFor } from "../../harness/wait.js";
import { caughtUp, diverge, makeStandby, RejoinServer, segmentsToArchiveAgain, startsAndStreams } from "./servers.js";

let directory: string;
let archive: string;
/** As long as it is there, the archive takes nothing. */
let unreachable: string;
let a: RejoinServer;
let b: RejoinServer;

const settings = () =>
  `wal_keep_size = '128MB'
archive_mode = on
archive_command = 'test ! -e ${unreachable} && cp %p ${archive}/%f'
`;

before(async () => {
  directory = temporaryDirectory();
  archive = join(directory, "archive");
  mkdirSync(archive);
  own(archive);
  unreachable = join(directory, "unreachable");
  a = await RejoinServer.create("a", directory);
  b = await RejoinServer.create("b", directory);
  await a.initialise(join(directory, "wal-a"), settings());
  await a.start();
  await a.createContent();
  await a.mark(2, 5);
  await makeStandby(b, a, settings());
});

after(async () => {
  for (const server of [a, b]) await server.destroy();
  rmSync(directory, { recursive: true, force: true });
});

const isArchived = (name: string) => existsSync(join(archive, name));
const isSame = (one: string, other: string) => readFileSync(one).equals(readFileSync(other));
const kept = ({ pgdata }: RejoinServer) => new LeftoverWal(pgdata).names();

/** What the agent does once the server is back. */
function archiveKept({ pgdata }: RejoinServer, change: Partial<LeftoverRequest> = {}, signal?: AbortSignal) {
  const request = { primaryFromLsn: null, timeline: 1, isPrimary: false, needsRoom: false, failedOn: "", ...change };
  return archiveLeftovers({ pgdata, bindir }, request, signal);
}

async function fillSegments(server: RejoinServer, count: number): Promise<void> {
  for (let n = 0; n < count; n += 1) {
    await server.query("INSERT INTO mark VALUES ('filled')");
    await server.query("SELECT pg_switch_wal()");
  }
}

describe("a primary's unarchived WAL", () => {
  it("is fully archived by a clean shutdown if the archive works", async () => {
    await fillSegments(a, 2);
    await a.stop();
    assert.deepEqual(filesToArchive(a.pgdata), []);
    await a.start();
  });

  it("is kept at any age while it follows the next primary, and archived when the archive is back", async () => {
    writeFileSync(unreachable, "");
    await fillSegments(a, 3);
    await caughtUp(a, b);
    // PostgreSQL tries three times and gives up.
    await a.stop();
    const waiting = filesToArchive(a.pgdata);
    assert.ok(waiting.length >= 3, waiting.join());
    await b.promote();
    const { action, text } = await a.prepare();
    assert.equal(action, "none", text);
    assert.deepEqual(kept(a), waiting);
    a.standAlone();
    await startsAndStreams(a, b);
    const { path } = new LeftoverWal(a.pgdata);
    for (const name of readdirSync(path)) utimesSync(join(path, name), 0, 0);
    const failed = await archiveKept(a);
    assert.match(failed.failure?.text ?? "", /sh exited with status 1/);
    assert.deepEqual(kept(a), waiting);

    rmSync(unreachable);
    // The stopped server's archiver was at the first one, and its command has gone on without it.
    const [first = "", ...others] = waiting;
    writeFileSync(join(archive, first), "");
    own(join(archive, first));
    a.writeConfiguration(settings().replace("cp", `test ! -f ${archive}/%f && cp`));
    assert.deepEqual((await archiveKept(a)).archived, others);
    a.writeConfiguration(settings());
    assert.deepEqual(await archiveKept(a), { archived: [first], lost: [], failure: null });
    for (const name of waiting) assert(isSame(join(archive, name), join(a.pgdata, "pg_wal", name)), name);
    assert.deepEqual(filesToArchive(a.pgdata), []);
    assert.equal(new LeftoverWal(a.pgdata).exists, false);
  });

  it("outlasts a rewind that calls neither archive_command nor restore_command", async () => {
    await fillSegments(b, 1);
    await waitFor("all WAL to be archived", async () => filesToArchive(b.pgdata).length === 0);
    writeFileSync(unreachable, "");
    await fillSegments(b, 2);
    await diverge(b, a, "archive");
    const waiting = filesToArchive(b.pgdata);
    assert.ok(waiting.length >= 2, waiting.join());
    const called = join(directory, "called");
    const command = `'touch ${called}; false'`;
    b.writeConfiguration(`${settings()}archive_command = ${command}\nrestore_command = ${command}\n`);
    await b.ask(a);
    const { action, text } = await b.prepare();
    assert.equal(action, "rewound", text);
    assert.deepEqual(segmentsToArchiveAgain(b.pgdata), [], "what it has fetched is the next primary's to archive");
    assert.match(readFileSync(join(b.pgdata, "postgresql.auto.conf"), "utf8"), /^restore_command = ''$/m);
    assert.equal(existsSync(called), false);
    b.writeConfiguration(settings());
    await startsAndStreams(b, a);

    rmSync(unreachable);
    // The primary has only the last one, and archives that itself.
    const primaryFromLsn = formatLsn(segmentOf(waiting.at(-1) ?? "", 1n << 24n) << 24n);
    const { archived } = await archiveKept(b, { primaryFromLsn, timeline: 3 });
    assert.deepEqual(archived, waiting.slice(0, -1));
    assert.deepEqual(waiting.filter(isArchived), archived);
    assert.deepEqual(kept(b), []);
  });
});

describe("WAL that came with a full copy", () => {
  it("is not archived again when the node is primary", async () => {
    await b.ask(a, { method: "rebuild" });
    await b.stop();
    const { action, text } = await b.prepare();
    assert.equal(action, "rebuilt", text);
    // As in PostgreSQL's manual: what is there is refused.
    b.writeConfiguration(settings().replace("128MB", "0").replace("cp", `test ! -f ${archive}/%f && cp`));
    await startsAndStreams(b, a);
    await a.stop();
    await b.promote();
    // PostgreSQL checks old segments when it wants to remove them.
    await fillSegments(b, 2);
    await b.query("CHECKPOINT");
    await fillSegments(b, 1);
    await waitFor("all WAL to be archived", async () => filesToArchive(b.pgdata).length === 0);
    assert.equal(await b.value("SELECT failed_count::int FROM pg_stat_archiver"), 0);
  });
});

describe("WAL that cannot be archived", () => {
  let waiting: string[];

  it("does not delay the start if archive_command hangs", async () => {
    const pidFile = join(directory, "hanging");
    await b.stop();
    new LeftoverWal(b.pgdata).discard();
    b.writeConfiguration(
      settings().replace(/archive_command.*/, `archive_command = 'sleep 600 & echo $! >> ${pidFile}; wait'`),
    );
    await b.start();
    await fillSegments(b, 3);
    const pids = () => readFileSync(pidFile, "utf8").trim().split("\n").map(Number);
    await waitFor("the archiver to run the command", () => readFileSync(pidFile, "utf8") !== "");
    await b.killPostmaster();
    waiting = filesToArchive(b.pgdata);
    const { action, text } = await b.prepare();
    assert.equal(action, "none", text);
    assert.equal(pids().length, 1);
    assert.deepEqual(kept(b), waiting);

    const abort = new AbortController();
    const archiving = archiveKept(b, {}, abort.signal);
    await waitFor("the command to run again", () => pids().length === 2);
    abort.abort();
    await assert.rejects(archiving, { name: "AbortError" });
    await waitFor("the command's children to exit", async () => pids().every((pid) => startTimeOf(pid) === null));
  });

  it("waits for the next attempt, and its settings, after a command is killed", async () => {
    b.writeConfiguration(settings().replace(/archive_command.*/, () => "archive_command = 'kill -9 $$'"));
    assert.equal((await archiveKept(b)).failure?.name, waiting[0]);
    assert.deepEqual(kept(b), waiting);
  });

  it("is kept if archive_library is in use", needsPostgres(15), async () => {
    b.writeConfiguration(settings().replace(/archive_command.*/, "archive_library = 'basic_archive'"));
    assert.match((await archiveKept(b)).failure?.text ?? "", /archive_library can only be used by the server/);
    assert.deepEqual(kept(b), waiting);
  });

  it("is given up if the volume is nearly full", async () => {
    b.writeConfiguration(settings());
    writeFileSync(unreachable, "");
    assert.deepEqual(await archiveKept(b, { needsRoom: true }), { archived: [], lost: waiting, failure: null });
    rmSync(unreachable);
  });

  it("does not reach the archive once PostgreSQL has reused its file", async () => {
    await b.prepare();
    const [first = "", second = "", ...others] = waiting;
    writeFileSync(join(b.pgdata, "pg_wal", first), readFileSync(join(b.pgdata, "pg_wal", second)));
    assert.deepEqual(await archiveKept(b), { archived: [second, ...others], lost: [first], failure: null });
    assert.equal(isArchived(first), false);
  });

  it("does not reach the archive of another database", async () => {
    await b.prepare();
    assert.deepEqual(kept(b), waiting.slice(0, 1));
    writeFileSync(join(new LeftoverWal(b.pgdata).path, "system_identifier"), "1");
    assert.deepEqual(await archiveKept(b), { archived: [], lost: [], failure: null });
  });
});
