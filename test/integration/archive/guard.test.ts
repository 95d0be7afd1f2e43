// Only timelines that the cluster chose reach an archive that all nodes share.
// @postgres 14 15 16 19

import assert from "node:assert/strict";
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseLsn } from "../../../src/control/values/lsn.js";
import { findArchivedTimelines } from "../../../src/postgres/checks/archive.js";
import { readControlFile } from "../../../src/postgres/formats/control-file.js";
import { isSegmentName, segmentName } from "../../../src/postgres/formats/wal-chain.js";
import { cleanShutdownLsn } from "../../../src/postgres/server/primary-start.js";
import { placeholderHistory, readHistory } from "../../../src/postgres/wal/timeline-history.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { needsPostgres, onOneVersion } from "../../harness/versions.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import {
  copyTo,
  filesOfTimeline,
  fillSegment,
  historyFile,
  promoteByHand,
  sharedArchive,
  waitForFiles,
} from "../../support/archives.js";
import { ask, standing } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { configureAll } from "../../support/settings.js";
import { deadlineMs, roles, switchOver, waitUntilTrue } from "../../support/slots.js";

const needsModules = needsPostgres(15);
const command = copyTo("../archive");
/** Neither the first start, on timeline 1, nor a new clone needs a segment from the archive. They hang if they ask for one. */
const hang = "case %f in *.history) ;; 00000001*) sleep 600;; *) test ! -e backup_label || sleep 600;; esac";
const restore = `${hang}; cp ../archive/%f %p`;
const { scenario } = useCluster({
  failoverTimeoutMs: 6000,
  settings: { archive_mode: "on", archive_command: command, restore_command: restore },
});

onOneVersion(scenario)(
  "a standby is restarted if a restore_command hangs after it has been turned off",
  async (cluster) => {
    const { other } = await roles(cluster);
    const node = cluster.node(other);
    const log = await watchLog(cluster, other);
    const started = join(cluster.directory, "hanging");
    node.pauseAgent();
    await ask(cluster, other, `ALTER SYSTEM SET restore_command = 'touch ${started}; sleep 600; cp x %p'`);
    await ask(cluster, other, "ALTER SYSTEM SET primary_conninfo = ''");
    await ask(cluster, other, "SELECT pg_reload_conf()");
    await waitFor("restore_command to hang", () => existsSync(started));
    await ask(cluster, other, "ALTER SYSTEM SET restore_command = ''");
    await ask(cluster, other, "SELECT pg_reload_conf()");
    node.resumeAgent();
    await waitForText(log, /restore_command is hanging and blocks replay/);
    await cluster.waitForHealthy(deadlineMs);
  },
);

scenario("a manually promoted standby archives nothing, before or after its restart", async (cluster) => {
  const { primary, other } = await roles(cluster);
  const { timeline } = await standing(cluster);
  await waitForFiles(sharedArchive(cluster), [historyFile(timeline), await fillSegment(cluster, primary)]);
  // An asynchronous command archives the whole queue when it is called for the history of the chosen timeline.
  const wholeQueue =
    "for r in pg_wal/archive_status/*.ready; do cp pg_wal/$(basename $r .ready) ../archive; done; true";
  await ask(cluster, other, `ALTER SYSTEM SET archive_command = '${wholeQueue}'`);
  await ask(cluster, other, "SELECT pg_reload_conf()");
  await waitUntilTrue(cluster, other, "current_setting('archive_command') LIKE 'for %'");
  const status = join(cluster.node(other).pgdata, "pg_wal/archive_status", historyFile(timeline));
  rmSync(`${status}.done`, { force: true });
  writeFileSync(`${status}.ready`, "");
  await promoteByHand(cluster, other, "pg_ctl");
  await ask(cluster, other, "ALTER SYSTEM RESET archive_command");
  await ask(cluster, other, "SELECT pg_reload_conf()");
  assert.deepEqual(filesOfTimeline(sharedArchive(cluster), timeline + 1), []);
  assert.deepEqual(
    filesOfTimeline(sharedArchive(cluster), timeline).filter((name) => name.endsWith(".partial")),
    [],
  );
});

scenario("the next primary archives without a failure, and leaves no gap in the timeline numbers", async (cluster) => {
  const { next } = await roles(cluster);
  const before = await standing(cluster);
  // A promotion skips every number for which the node has a history file.
  const [{ pgdata }, skipped] = [cluster.node(next), before.timeline + 1];
  const reserved = placeholderHistory(readHistory(pgdata, before.timeline), before.timeline);
  writeFileSync(join(pgdata, "pg_wal", historyFile(skipped)), reserved, { mode: 0o644 });
  await switchOver(cluster, next);
  const { timeline } = await standing(cluster);
  const histories = [skipped, timeline].map(historyFile);
  await waitForFiles(sharedArchive(cluster), [...histories, await fillSegment(cluster, next)]);
  assert.match(readFileSync(join(sharedArchive(cluster), histories[0] ?? ""), "utf8"), /FFFFFFFF\/FFFFFFFF/);
  const sql = "SELECT failed_count::int AS failed, current_setting('archive_command') AS command FROM pg_stat_archiver";
  assert.deepEqual(await ask(cluster, next, sql), [{ failed: 0, command }]);
});

onOneVersion(scenario)("doctor reports a higher timeline in the archive", async (cluster) => {
  const { primary, timeline } = await standing(cluster);
  const foreign = join(sharedArchive(cluster), historyFile(timeline + 1));
  const finding = new RegExp(`the archive has timeline ${timeline + 1}`);
  const doctor = async () => (await pgReplica(cluster, primary, "doctor", "-f", "json")).out;
  assert.doesNotMatch(await doctor(), finding);
  writeFileSync(foreign, `${timeline}\t0/9000000\tno recovery target specified\n`, { mode: 0o644 });
  await waitFor("the finding", async () => finding.test(await doctor()) || "doctor has none", 60_000);
  rmSync(foreign);
});

scenario(
  "a promotion that has taken a number from the archive archives nothing, and the next one skips it",
  async (cluster) => {
    const { next, other } = await roles(cluster);
    const { timeline } = await standing(cluster);
    // As after a rollback to a snapshot, the archive has timelines that no node knows.
    const foreign = [timeline + 1, timeline + 2].map((one) => join(sharedArchive(cluster), historyFile(one)));
    const text = `${timeline}\t0/9000000\tforgotten\n`;
    for (const path of foreign) writeFileSync(path, text, { mode: 0o644 });
    const log = await watchLog(cluster, other);
    await switchOver(cluster, next);
    const doctor = async () => (await pgReplica(cluster, next, "doctor", "-f", "json")).out;
    await waitFor(
      "the finding",
      async () => /from another history/.test(await doctor()) || "doctor has none",
      deadlineMs,
    );
    await fillSegment(cluster, next);

    const isKnown = async () => (await log()).includes(`the archive has timeline ${timeline + 2}`) || "it has not";
    await waitFor(`${other} to ask the archive`, isKnown, deadlineMs);
    await switchOver(cluster, other);
    assert.equal((await standing(cluster)).timeline, timeline + 3);
    await waitForFiles(sharedArchive(cluster), [historyFile(timeline + 3), await fillSegment(cluster, other)]);
    await waitUntilTrue(
      cluster,
      other,
      "NOT EXISTS (SELECT FROM pg_ls_archive_statusdir() WHERE name ~ 'ready|deferred')",
    );
    for (const path of foreign) assert.equal(readFileSync(path, "utf8"), text);
    assert.deepEqual(filesOfTimeline(sharedArchive(cluster), timeline + 1), [historyFile(timeline + 1)]);
  },
);

onOneVersion(scenario)(
  "a timeline in the archive is another history's only if its files differ from the primary's",
  async (cluster) => {
    const { primary, timeline } = await standing(cluster);
    const { pgdata } = cluster.node(primary);
    const installation = { pgdata, bindir: cluster.bindir, configFile: join(pgdata, "postgresql.conf") };
    const compare = () => findArchivedTimelines({ installation, range: { from: timeline, to: timeline } });
    const same = { found: [timeline], foreign: [], failure: null, isLikeArchiver: false };
    assert.deepEqual(await compare(), same);

    const [first = ""] = filesOfTimeline(join(pgdata, "pg_wal"), timeline).filter(isSegmentName).sort();
    const path = join(sharedArchive(cluster), first);
    await waitForFiles(sharedArchive(cluster), [first]);
    const original = readFileSync(path);
    // This is how pg_receivewal leaves a segment that it has not finished.
    const copy = Buffer.from(original).fill(0, 100);
    writeFileSync(path, copy);
    assert.deepEqual(await compare(), same);
    writeFileSync(path, copy.fill("other WAL", 100, 200));
    assert.deepEqual(await compare(), { ...same, foreign: [timeline] });
    writeFileSync(path, original);
  },
);

scenario("a stopped primary keeps its timeline unless the archive has WAL after its shutdown", async (cluster) => {
  const { primary, timeline } = await standing(cluster);
  const node = cluster.node(primary);
  /** @param later what the archive has after the shutdown checkpoint */
  const restart = async (later: string) => {
    await node.stopService();
    const end = parseLsn((await cleanShutdownLsn(node.pgdata)) ?? "");
    const size = BigInt(readControlFile(node.pgdata).walSegmentBytes);
    const name = segmentName(timeline, end / size, size);
    const written = readFileSync(join(node.pgdata, "pg_wal", name)).subarray(0, Number(end % size));
    const path = join(sharedArchive(cluster), name);
    writeFileSync(path, Buffer.concat([written, Buffer.from(later)], Number(size)), { mode: 0o644 });
    node.startHost();
    await cluster.waitForHealthy(deadlineMs);
    return (await standing(cluster)).timeline;
  };
  await succeed(cluster, primary, "pause", "--yes");
  assert.equal(await restart(""), timeline);
  assert.equal(await restart("WAL that a rollback has discarded"), timeline + 1);
  await succeed(cluster, primary, "resume", "--yes");
});

scenario(
  "an archive_library is guarded too, and can be set by a reload",
  async (cluster) => {
    const { primary, other } = await roles(cluster);
    const { timeline } = await standing(cluster);
    assert.deepEqual(await ask(cluster, primary, "SHOW archive_library"), [{ archive_library: "" }]);
    for (const { name } of cluster.nodes) {
      await ask(cluster, name, "ALTER SYSTEM SET archive_command = ''");
      await ask(cluster, name, "ALTER SYSTEM SET archive_library = 'basic_archive'");
    }
    await configureAll(cluster, { "basic_archive.archive_directory": sharedArchive(cluster) });
    await waitForFiles(sharedArchive(cluster), [await fillSegment(cluster, primary)]);
    await promoteByHand(cluster, other);
    assert.deepEqual(filesOfTimeline(sharedArchive(cluster), timeline + 1), []);
  },
  needsModules,
);

scenario(
  "an archive_library that names pg_replica itself stops only the archiver",
  async (cluster) => {
    const before = await standing(cluster);
    const log = await watchLog(cluster, before.primary);
    await ask(cluster, before.primary, "ALTER SYSTEM SET archive_library = '$libdir/pg_replica'");
    await ask(cluster, before.primary, "SELECT pg_reload_conf()");
    const isRefused = async () =>
      /pg_replica cannot be used as "archive_library"/.test(await log()) || "no error is logged";
    await waitFor("the archiver's error", isRefused, deadlineMs);
    assert.equal((await standing(cluster)).token, before.token);
  },
  needsModules,
);
