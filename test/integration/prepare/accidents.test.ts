// Accidents that must neither destroy a node nor make a rejoin copy everything. The tests swap the roles of two servers.
// @postgres 14 17
// @long

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { after, before, it } from "node:test";
import { withConnection } from "../../../src/postgres/client/connection.js";
import { readControlFile } from "../../../src/postgres/formats/control-file.js";
import { runTrialBackup, whyNotClonable } from "../../../src/postgres/prepare/clone-check.js";
import { fetchSegment } from "../../../src/postgres/prepare/wal-fetch.js";
import { readLifecycle } from "../../../src/storage/lifecycle-file.js";
import { bindir, major, own, runTool, temporaryDirectory } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";
import { limitStalls } from "../../support/stall-limit.js";
import { Link } from "./link.js";
import { caughtUp, diverge, makeStandby, RejoinServer, startsAndStreams } from "./servers.js";

let directory: string;
let primary: RejoinServer;
let standby: RejoinServer;

before(async () => {
  directory = temporaryDirectory();
  primary = await RejoinServer.create("a", directory);
  standby = await RejoinServer.create("b", directory);
  await primary.initialise(join(directory, "wal-of-a"));
  rmSync(join(primary.pgdata, "pg_wal"));
  symlinkSync("../wal-of-a", join(primary.pgdata, "pg_wal"));
  await primary.start();
  await primary.createContent();
  await primary.mark(2, 5);
  await makeStandby(standby, primary);
});

after(async () => {
  for (const server of [primary, standby]) await server.destroy();
  rmSync(directory, { recursive: true, force: true });
});

/** Leaves the former primary in `standby`, diverged, stopped and asked to rejoin. */
async function failOver(): Promise<void> {
  await diverge(primary, standby, "accident");
  await swapRoles();
}

async function swapRoles(): Promise<void> {
  [primary, standby] = [standby, primary];
  await standby.ask(primary);
}

async function expectRejoin(action: string): Promise<void> {
  const result = await standby.prepare();
  assert.equal(result.action, action, result.text);
  await startsAndStreams(standby, primary);
}

async function expectDataKept(cause: RegExp): Promise<void> {
  const result = await standby.prepare({ sourceDeadlineMs: 0 });
  assert.equal(result.action, "given-up", result.text);
  assert.match(result.text, cause);
  assert.ok(existsSync(join(standby.pgdata, "base/1/1259")));
}

const timelineOf = async (server: RejoinServer) =>
  Number(await server.value("SELECT timeline_id FROM pg_control_checkpoint()"));

/** Returns the paths of the new files. They belong to root if the tests run as root. */
function addStrays({ pgdata, name }: RejoinServer): string[] {
  const places = [".", "base", "base/1", "global", "pg_wal", `../space-${name}`].map((place) => join(pgdata, place));
  return places.flatMap((place) => {
    const at = (entry: string) => join(place, entry);
    mkdirSync(at("lost+found"), { mode: 0 });
    mkdirSync(at("saved"), { mode: 0 });
    writeFileSync(at("it's.bak"), "unreadable", { mode: 0 });
    writeFileSync(at("notes"), name, { mode: 0o444 });
    execFileSync("mkfifo", [at("pipe")]);
    return ["lost+found", "saved", "it's.bak", "notes", "pipe"].map(at);
  });
}

it("keeps stray files and the node's data through a rewind, a refused copy and a full copy", async () => {
  await failOver();
  const [onSource, onTarget] = [addStrays(primary), addStrays(standby)];
  const expectStraysKept = () => {
    assert.deepEqual(
      onTarget.filter((path) => !existsSync(path)),
      [],
    );
    assert.equal(readFileSync(join(standby.pgdata, "global/notes"), "utf8"), standby.name);
  };
  const extensionFile = "global/an extension's.map";
  writeFileSync(join(primary.pgdata, extensionFile), "needed");
  own(join(primary.pgdata, extensionFile));
  await expectRejoin("rewound");
  expectStraysKept();
  assert.equal(readFileSync(join(standby.pgdata, extensionFile), "utf8"), "needed");

  await standby.stop();
  await standby.ask(primary, { method: "rebuild" });
  await expectDataKept(/could not clone b.*Permission denied/s);
  await standby.ask(primary, { method: "rebuild" });
  await expectDataKept(/it cannot be cloned: its server cannot read "/);
  await assert.rejects(runTrialBackup({ bindir }, primary.dsn, major, 0), /Permission denied/);
  await startsAndStreams(standby, primary);

  for (const path of onSource.filter((path) => !/(notes|pipe)$/.test(path))) rmSync(path, { recursive: true });
  assert.equal(await whyNotClonable(primary.dsn, { isStopped: false, files: true }), null);
  await runTrialBackup({ bindir }, primary.dsn, major, 1_000_000);
  await standby.stop();
  await standby.ask(primary, { method: "rebuild" });
  await expectRejoin("rebuilt");
  expectStraysKept();
  for (const path of [...onSource, ...onTarget]) rmSync(path, { recursive: true, force: true });
});

it("deletes nothing while the source refuses the replication login or has no free slot", async () => {
  await standby.stop();
  await primary.query(
    "CREATE ROLE monitor LOGIN IN ROLE pg_monitor; GRANT USAGE ON SCHEMA pg_replica TO monitor; GRANT SELECT ON pg_replica.token TO monitor",
  );
  await standby.ask(primary, { method: "rebuild", source: { node: primary.name, dsn: `${primary.dsn} user=monitor` } });
  await expectDataKept(/it cannot be cloned: .*(walsender|WAL sender)/);
  assert.equal(readLifecycle(standby.stateDir).outcome?.hasRecloneFailed, true);
  await primary.query("SELECT pg_create_physical_replication_slot('s' || n) FROM generate_series(1, 10) AS n");
  await standby.ask(primary, { method: "rebuild" });
  await expectDataKept(/it cannot be cloned: all replication slots are in use/);
  await primary.query("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots");
  await startsAndStreams(standby, primary);
});

it("rewinds after a lock on the source and a mistake in the node's own configuration", async () => {
  await failOver();
  await withConnection(primary.dsn, {}, async (client) => {
    await client.query("BEGIN; LOCK pg_replica.token");
    await expectDataKept(/lock timeout/);
  });
  await standby.ask(primary);
  standby.writeConfiguration("work_mem = 'misspelled'\n");
  const { status, text } = await standby.prepare();
  assert.equal(status, 1, text);
  assert.match(text, /misspelled/);
  standby.writeConfiguration("wal_keep_size = '128MB'\n");
  await expectRejoin("rewound");
});

it("repeats an interrupted rewind, and fetches again what a power failure may have lost", async () => {
  await primary.query("CREATE TABLE shrunk AS SELECT generate_series(1, 20000) AS n");
  // After this, no WAL that the rewound node replays can restore the table.
  await primary.query("VACUUM FREEZE shrunk");
  await primary.query("CHECKPOINT");
  const file = String(await primary.value("SELECT pg_relation_filepath('shrunk')"));
  await caughtUp(primary, standby);
  await standby.promote();
  await primary.query("DELETE FROM shrunk WHERE n > 1000");
  await primary.query("VACUUM shrunk");
  await primary.stop();
  await swapRoles();
  const shortSize = statSync(join(standby.pgdata, file)).size;
  assert.equal((await standby.prepare({ killAt: "rewound" })).status, null);
  const staged = join(standby.stateDir, "staging.rewind", file);
  const fullSize = statSync(staged).size;
  assert.ok(fullSize > shortSize);
  for (const size of [shortSize, fullSize]) truncateSync(staged, size);
  await primary.stop();
  assert.match((await standby.prepare({ sourceDeadlineMs: 0 })).text, /PREPARE_SOURCE_NOT_READY/);
  await primary.start();
  await expectRejoin("rewound");
  assert.equal(await standby.value("SELECT count(*)::int FROM shrunk"), 20_000);
});

it("fetches the primary's WAL once, in one round trip for each segment, and reports the progress", async (t) => {
  await failOver();
  const walBytes = 32 << 20;
  await primary.query(`SELECT pg_logical_emit_message(true, 'ballast', repeat('x', ${walBytes}))`);
  const link = await Link.to(t, primary);
  await standby.ask(primary, { source: { node: primary.name, dsn: link.dsn } });
  const result = await standby.prepare();
  assert.equal(result.action, "rewound", result.text);
  assert.match(result.text, /WAL transfer: \d\d%.*WAL transfer: 100%.*step: phase:rewind/s);
  // Base64 adds a third, and the segment with the switch point is fetched from its start.
  assert.ok(link.received < 1.4 * (walBytes + (16 << 20)), `${link.received} bytes`);
  assert.ok(link.sent.split("'base64'").length <= 6);
  await startsAndStreams(standby, primary);
});

it("gives up a segment only if it stops arriving", async (t) => {
  const name = String(await primary.value("SELECT pg_walfile_name(pg_switch_wal())"));
  const link = await Link.to(t, primary);
  const fetch = () => fetchSegment(link.dsn, directory, name, 16 << 20);
  limitStalls(t, 3);
  link.pauseMs = (received, before) => (received >> 20 > before >> 20 ? 200 : 0);
  assert.equal(await fetch(), true);
  assert.ok(readFileSync(join(directory, name)).equals(readFileSync(join(primary.pgdata, "pg_wal", name))));
  const limit = link.received + (2 << 20);
  link.pauseMs = (received) => (received > limit ? 600_000 : 0);
  await assert.rejects(fetch(), /received nothing of the WAL segment \w+ for 3 s/);
});

it("rewinds a primary that crashed before its first checkpoint", async () => {
  await primary.stop();
  [primary, standby] = [standby, primary];
  const sql = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'";
  const checkpointer = Number(await primary.value(sql));
  signal(checkpointer, "SIGSTOP");
  try {
    await runTool("pg_ctl", ["-D", primary.pgdata, "-w", "-s", "promote"]);
    standby.standAlone();
    standby.follow(primary);
    await standby.start();
    await primary.query("SELECT pg_switch_wal(); INSERT INTO mark VALUES ('on the new timeline')");
    await diverge(primary, standby, "no checkpoint");
  } finally {
    signal(checkpointer, "SIGKILL");
  }
  // A member always restarts as a standby before it rejoins.
  await primary.prepare();
  primary.standAlone();
  await primary.start();
  await waitFor(
    "replay of the lost rows",
    async () => (await primary.value("SELECT count(*) > 0 FROM mark WHERE t LIKE 'lost%'")) === true,
  );
  await primary.stop();
  const control = readControlFile(primary.pgdata);
  assert.ok(control.timeline < control.minRecoveryPointTimeline);
  await swapRoles();
  await expectRejoin("rewound");
});

it("rewinds across two promotions that took the same timeline number at the same position", async () => {
  const sharedTimeline = await timelineOf(primary);
  await primary.stop();
  await standby.promote();
  primary.standAlone();
  await primary.start();
  await primary.promote();
  assert.equal(await timelineOf(primary), await timelineOf(standby));
  for (const server of [primary, standby]) await server.query(`INSERT INTO mark VALUES ('only on ${server.name}')`);
  await standby.stop();
  await standby.ask(primary, { sharedTimeline });
  await expectRejoin("rewound");
});

it("rewinds a standby that was promoted manually to a timeline above the primary's", async () => {
  await standby.promote();
  await standby.query("INSERT INTO mark VALUES ('split brain')");
  await standby.stop();
  await standby.ask(primary, { sharedTimeline: await timelineOf(primary) });
  await expectRejoin("rewound");
});

it("replaces a rewind that version 0.1.0 left unfinished with a full copy", async () => {
  await failOver();
  assert.equal((await standby.prepare({ killAt: "phase:ready" })).status, null);
  writeFileSync(join(standby.stateDir, "rejoin.phase"), '{"format":1,"phase":"rewind","from":null,"recovered":true}\n');
  mkdirSync(join(standby.stateDir, "staging/base/lost+found"), { mode: 0 });
  await expectRejoin("rebuilt");
  assert.ok(existsSync(join(standby.pgdata, "base/lost+found")));
});
