// How `prepare` handles unarchived WAL when the archive fails around a failover.
// @postgres 14 16
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { startTimeOf } from "../../../src/postgres/prepare/processes.js";
import { filesToArchive } from "../../../src/postgres/wal/archive-status.js";
import { major, own, temporaryDirectory } from "../../harness/installation.js";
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
  await a.initialise(undefined, settings());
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

  it("is archived before it follows the next primary, in order", async () => {
    writeFileSync(unreachable, "");
    await fillSegments(a, 3);
    await caughtUp(a, b);
    // PostgreSQL tries three times and gives up.
    await a.stop();
    const waiting = filesToArchive(a.pgdata);
    assert.ok(waiting.length >= 3, waiting.join());
    await b.promote();
    assert.deepEqual(
      filesToArchive(b.pgdata).filter((name) => waiting.includes(name)),
      [],
      "the next primary leaves them to this one",
    );
    const failed = await a.prepare();
    assert.equal(failed.action, "none", failed.text);
    const range = `${waiting.length} WAL files \\(${waiting[0]} to ${waiting.at(-1)}\\)`;
    assert.match(failed.text, new RegExp(`warning: the archive lacks ${range}.*Take a new base backup`));
    assert.match(failed.text, /archive_command failed: sh exited with status 1/);
    assert.deepEqual(filesToArchive(a.pgdata), waiting);
    rmSync(unreachable);
    // The killed server's archiver was at the first one, and its command has gone on without it.
    const [first = ""] = waiting;
    writeFileSync(join(archive, first), "");
    own(join(archive, first));
    a.writeConfiguration(settings().replace("cp", `test ! -f ${archive}/%f && cp`));
    assert.match(
      (await a.prepare()).text,
      new RegExp(`lacks 1 WAL file \\(${first}\\).* possibly because the file is already archived`),
    );
    assert.deepEqual(filesToArchive(a.pgdata), [first]);
    a.writeConfiguration(settings());
    const { text } = await a.prepare();
    assert.doesNotMatch(text, /warning/);
    assert.deepEqual(
      waiting.filter((name) => !isArchived(name)),
      [],
    );
    assert.deepEqual(filesToArchive(a.pgdata), []);
    a.standAlone();
    await startsAndStreams(a, b);
  });

  it("is archived before a rewind removes it", async () => {
    writeFileSync(unreachable, "");
    await fillSegments(b, 2);
    await diverge(b, a, "archive");
    const waiting = filesToArchive(b.pgdata);
    assert.ok(waiting.length >= 2, waiting.join());
    rmSync(unreachable);
    await b.ask(a);
    const { action, text } = await b.prepare();
    assert.equal(action, "rewound", text);
    assert.deepEqual(
      waiting.filter((name) => !isArchived(name)),
      [],
      text,
    );
    assert.deepEqual(segmentsToArchiveAgain(b.pgdata), [], "what it has fetched is the next primary's to archive");
    await startsAndStreams(b, a);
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
    // PostgreSQL looks at old segments when it wants to remove them.
    await fillSegments(b, 2);
    await b.query("CHECKPOINT");
    await fillSegments(b, 1);
    await waitFor("all WAL to be archived", async () => filesToArchive(b.pgdata).length === 0);
    assert.equal(await b.value("SELECT failed_count::int FROM pg_stat_archiver"), 0);
  });
});

describe("WAL that cannot be archived", () => {
  it("does not block the rejoin if archive_command hangs", async () => {
    const pidFile = join(directory, "hanging");
    await b.stop();
    b.writeConfiguration(
      settings().replace(/archive_command.*/, `archive_command = 'sleep 600 & echo $! >> ${pidFile}; wait'`),
    );
    await b.start();
    await fillSegments(b, 1);
    await waitFor("the archiver to run the command", () => readFileSync(pidFile, "utf8") !== "");
    await b.killPostmaster();
    const { action, text } = await b.prepare({ archiveLimitMs: 3000 });
    assert.equal(action, "none", text);
    assert.match(text, /warning: the archive lacks 1 WAL file .* archive_command failed: sh was killed after 1 s/);
    // Of the dead server's archiver, and of this run.
    const pids = readFileSync(pidFile, "utf8").trim().split("\n").map(Number);
    assert.equal(pids.length, 2);
    await waitFor("the command's children to exit", async () => pids.every((pid) => startTimeOf(pid) === null));
  });

  it("is abandoned at the time limit", async () => {
    const files = Array.from({ length: 9 }, (_, n) => `0000000100000FFF0000000${n}`);
    for (const name of files) {
      for (const path of [name, `archive_status/${name}.ready`]) {
        writeFileSync(join(b.pgdata, "pg_wal", path), "");
        own(join(b.pgdata, "pg_wal", path));
      }
    }
    b.writeConfiguration(settings().replace(/archive_command.*/, "archive_command = 'sleep 1'"));
    const { action, text } = await b.prepare({ archiveLimitMs: 9000 });
    assert.equal(action, "none", text);
    assert.match(text, /lacks \d+ WAL files \(.*\).* archiving did not finish within 9 s/);
  });

  it("is reported if archive_library is in use", { skip: major < 15 }, async () => {
    b.writeConfiguration(settings().replace(/archive_command.*/, "archive_library = 'basic_archive'"));
    const { action, text } = await b.prepare();
    assert.equal(action, "none", text);
    assert.match(text, /the archive lacks .* archive_library can only be used by a running server/);
  });
});
