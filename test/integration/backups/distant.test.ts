// Which directories of a long archive are listed over SFTP, where each file costs a round trip. bench/distant.sh has the times.
// @postgres installed
import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { delimiter, join } from "node:path";
import { after, before, test } from "node:test";
import { renderConfig } from "../../../src/features/backups/adapters/config-file.js";
import { readSettings } from "../../../src/features/backups/cli/settings.js";
import { chooseExpiry } from "../../../src/features/backups/state/expiry.js";
import { listContents } from "../../../src/features/backups/state/listing.js";
import { parseTarget } from "../../../src/features/backups/state/target.js";
import { readContents } from "../../../src/features/backups/tasks/contents.js";
import { failure, pgbackrest, versionFindings } from "../../../src/features/backups/tasks/pgbackrest.js";
import { planRestore } from "../../../src/features/backups/tasks/plan-restore.js";
import { makeRestoredCopy } from "../../../src/features/backups/tasks/restored-copy.js";
import { askAndRemember } from "../../../src/features/backups/tasks/sync.js";
import { account, bindir, major, osUser, runTool, temporaryDirectory } from "../../harness/installation.js";
import { debianProgram } from "../../support/debian-programs.js";
import { addOldSegments, nameOfSegment, oldSegmentPath } from "../../support/old-wal.js";
import { type SftpStore, startSftp } from "../../support/stores.js";

const program = join(debianProgram("pgbackrest"), "../../pgbackrest/path/pgbackrest");
const root = temporaryDirectory();
const [pgdata, calls, archive] = [join(root, "data"), join(root, "calls"), join(root, `sftp/archive/main/${major}-1`)];
/** If this file exists, the next request for a file of the repository fails, and removes it. */
const refuseOnce = join(root, "refuse-once");
const repository = { configFile: join(root, "pgbackrest.conf") };
/** The newer backup is in directory 5, and the older one in directory 0. */
const newerSegment = 5 * 256 + 3;
const dayMs = 86_400_000;
let sftp: SftpStore;

async function takeBackup(): Promise<void> {
  const command = `pgbackrest --config=${repository.configFile} --stanza=main archive-push %p`;
  const settings = `-k ${root} -h '' -p 5432 -c fsync=off -c archive_mode=on -c archive_command='${command}'`;
  await runTool("pg_ctl", ["-D", pgdata, "-l", join(root, "log"), "-o", settings, "start"], {
    PATH: process.env.PATH ?? "",
  });
  try {
    await pgbackrest(repository, ["backup", "--type=full", `--pg1-user=${osUser}`]);
  } finally {
    await runTool("pg_ctl", ["-D", pgdata, "stop"]);
  }
}

before(async () => {
  sftp = await startSftp(root);
  // pgBackRest refuses root from 2.59 on.
  if (account !== null) {
    process.setgid?.(account.gid);
    process.setuid?.(account.uid);
  }
  mkdirSync(join(root, "bin"));
  const version = `[ "$1" != version ] || ! cat ${root}/version 2>/dev/null || exit 0`;
  const refusal = `case "$*" in *repo-get*) ! rm ${refuseOnce} 2>/dev/null || exit 49 ;; esac`;
  const script = ["#!/bin/sh", `echo "$*" >>${calls}`, version, refusal, `exec ${program} "$@"`, ""];
  writeFileSync(join(root, "bin/pgbackrest"), script.join("\n"), { mode: 0o755 });
  process.env.PATH = [join(root, "bin"), process.env.PATH].join(delimiter);
  const values = (flag: string) => sftp.repository.filter((_, index) => sftp.repository[index - 1] === flag);
  const [[repo = ""], [optionsFile = ""]] = [values("--repo"), values("--options-file")];
  const settings = (await readSettings({ repo, optionsFile, option: values("--option") })) ?? assert.fail();
  writeFileSync(repository.configFile, renderConfig(settings, { pgdata, socketDirectory: root }, root));
  await runTool("initdb", ["--no-sync", "-A", "trust", "-U", osUser, "-D", pgdata]);
  await pgbackrest(repository, ["stanza-create", "--no-online"]);
  await takeBackup();
  const last = (await readContents(repository)).databases[0]?.segments.last(1) ?? assert.fail();
  addOldSegments(archive, 1, last + 1, newerSegment);
  await runTool("pg_resetwal", ["-l", nameOfSegment(1, newerSegment), pgdata]);
  await takeBackup();
});
after(async () => {
  await sftp?.service.stop();
  rmSync(root, { recursive: true });
});

/** Returns the result, and the numbers of the directories that were listed for it. */
async function watch<T>(work: () => Promise<T>): Promise<{ result: T; listed: number[] }> {
  writeFileSync(calls, "");
  const result = await work();
  const text = readFileSync(calls, "utf8");
  assert.doesNotMatch(text, /--recurse/);
  return { result, listed: [...text.matchAll(/repo-ls .*\/00000001(\w{8})$/gm)].map(([, hex]) => Number(hex)).sort() };
}

/** As the primary's visit does. Returns the position of the oldest backup from which every later time can be restored. */
async function visit(nowMs = Date.now()): Promise<number> {
  const contents = await readContents(repository);
  const history = contents.branches.at(-1) ?? assert.fail();
  const { backups, recoverable } = await askAndRemember(
    contents.listings,
    history,
    () => listContents(contents),
    nowMs,
  );
  return backups.findIndex(({ finished }) => finished === recoverable[0]?.from);
}

const plan = (backup?: string) => planRestore(repository, parseTarget("latest"), { pgdata, bindir, backup });
const labels = async () => (await readContents(repository)).databases[0]?.backups.map(({ label }) => label) ?? [];

test("the plan of a restore does not list the WAL between earlier backups", async () => {
  const { result, listed } = await watch(plan);
  assert.equal(result.backup.label, (await labels())[1]);
  // The first directory tells when this timeline began, which no cluster has recorded.
  assert.deepEqual(listed, [0, 5]);
});

test("the search for gaps lists each directory once, and later only the last", async () => {
  assert.deepEqual(await watch(visit), { result: 0, listed: [0, 1, 2, 3, 4, 5] });
  assert.deepEqual(await watch(visit), { result: 0, listed: [5] });
  const [older] = await labels();
  assert.deepEqual((await watch(() => plan(older))).listed, [5]);
});

test("a segment from before the newest backup that is removed is missed a day later, and found at once when it returns", async () => {
  rmSync(oldSegmentPath(archive, 1, 2 * 256 + 7));
  assert.equal(await visit(Date.now() + dayMs), 1);
  await assert.rejects(plan((await labels())[0]), /the archive has a gap at 2\/7000000/);
  addOldSegments(archive, 1, 2 * 256 + 7, 2 * 256 + 8);
  assert.deepEqual(await watch(visit), { result: 0, listed: [2, 5] });
});

test("a damaged file of listings is ignored and replaced", async () => {
  writeFileSync(join(archive, "pg_replica.listings"), "{");
  assert.deepEqual(await watch(visit), { result: 0, listed: [0, 1, 2, 3, 4, 5] });
  assert.deepEqual((await watch(visit)).listed, [5]);
});

test("before a backup is removed, the WAL of the full backups is listed again, and no other", async () => {
  const [older = "", newer = ""] = await labels();
  const contents = await readContents(repository);
  const retention = { keep: { unit: "backups", amount: 1 }, isChosen: true, accepted: newer, verified: null } as const;
  contents.listings.forget();
  const { result, listed } = await watch(() => contents.listings.ask(() => chooseExpiry(contents, retention, 0)));
  assert.deepEqual([result?.expired, listed], [[older], [0]]);
});

test("a restore survives the refusal of a connection that it opens beside its copying", async () => {
  const [chosen, directory] = [await plan(), join(root, "copy")];
  writeFileSync(refuseOnce, "");
  const options = { directory, bindir, tablespaces: null, willArchive: false, isDisposable: true };
  await makeRestoredCopy(repository, chosen, options);
  assert(!existsSync(refuseOnce));
  assert.match(await runTool("pg_controldata", [directory], { LC_ALL: "C" }), /cluster state: +shut down\n/);
});

test("each visit lists the WAL since the newest backup, and notices a segment that was removed from it", async () => {
  const last = (await readContents(repository)).databases[0]?.segments.last(1) ?? assert.fail();
  addOldSegments(archive, 1, last + 1, 7 * 256 + 1);
  assert.equal(await visit(), 0);
  assert.deepEqual(await watch(visit), { result: 0, listed: [5, 6, 7] });
  rmSync(oldSegmentPath(archive, 1, 6 * 256 + 7));
  assert.deepEqual(await watch(visit), { result: -1, listed: [5, 6, 7] });
});

test("a server that closes new connections, and a connection that is lost, each get a hint", async (t) => {
  const server = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  const port = `--repo1-sftp-host-port=${(server.address() as AddressInfo).port}`;
  await assert.rejects(pgbackrest(repository, ["repo-ls", port]), { hint: /limit on simultaneous connections/ });
  for (const code of [-7, -43]) {
    const output = `ERROR: [053]: unable to list file info for path '/archive': libssh2 error [${code}]`;
    assert.match(failure(repository, "pgbackrest backup failed", output).hint ?? "", /keep idle connections/);
  }
});

test("a pgBackRest that calls itself 2.50 gets a warning, and the installed one does not", async () => {
  assert.deepEqual(await versionFindings(repository), []);
  writeFileSync(join(root, "version"), "pgBackRest 2.50\n");
  const [{ problem = "", fix = "" } = {}] = await versionFindings(repository);
  assert.match(`${problem}. ${fix}`, /2\.50 is very slow .* over SFTP.*Install pgBackRest 2\.53 or later/);
});
