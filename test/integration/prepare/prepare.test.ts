// Rewinding and rebuilding a node with `prepare`, including runs that are killed.
// @postgres 13 18 19
// @long

import assert from "node:assert/strict";
import { existsSync, lstatSync, mkdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { isInProduction, readControlFile } from "../../../src/postgres/formats/control-file.js";
import { timelineName } from "../../../src/postgres/formats/wal-chain.js";
import { serversIn } from "../../../src/postgres/os/processes.js";
import { correctHistory, reserveTimelines } from "../../../src/postgres/wal/timeline-history.js";
import { readLifecycle } from "../../../src/storage/lifecycle-file.js";
import { major, own, runTool, temporaryDirectory } from "../../harness/installation.js";
import { unpadded } from "../../harness/positions.js";
import { childPids } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";
import { removeFromLifecycle, storeAsReleased } from "../../support/lifecycle.js";
import { caughtUp, diverge, makeStandby, RejoinServer, startsAndStreams } from "./servers.js";

let directory: string;
let a: RejoinServer;
let b: RejoinServer;

before(async () => {
  directory = temporaryDirectory();
  a = await RejoinServer.create("a", directory);
  b = await RejoinServer.create("b", directory);
  const wal = join(directory, "wal-of-a");
  await a.initialise(wal);
  await a.start();
  await a.createContent();
  await a.query("INSERT INTO mark VALUES ('first')");
  await a.mark(2, 5);
  await makeStandby(b, a);
});

after(async () => {
  for (const server of [a, b]) await server.destroy();
  rmSync(directory, { recursive: true, force: true });
});

describe("the pg_control reader", () => {
  it("agrees with pg_controldata", async () => {
    const fields = new Map(
      (await runTool("pg_controldata", [b.pgdata], { LC_ALL: "C" }))
        .split("\n")
        .map((line) => [line.split(":")[0] ?? "", unpadded(line.slice(line.indexOf(":") + 1).trim())]),
    );
    const control = readControlFile(b.pgdata);
    assert.equal(control.systemIdentifier, fields.get("Database system identifier"));
    assert.equal(control.state, fields.get("Database cluster state"));
    assert.equal(control.checkpointLsn, fields.get("Latest checkpoint location"));
    assert.equal(control.redoLsn, fields.get("Latest checkpoint's REDO location"));
    assert.equal(String(control.timeline), fields.get("Latest checkpoint's TimeLineID"));
    assert.equal(control.minRecoveryPoint, fields.get("Minimum recovery ending location"));
    assert.equal(String(control.minRecoveryPointTimeline), fields.get("Min recovery ending loc's timeline"));
    assert.equal(control.isUnfinishedBackup, fields.get("Backup start location") !== "0/0");
    assert.equal(String(control.walSegmentBytes), fields.get("Bytes per WAL segment"));
    assert.equal(control.walLogHints ? "on" : "off", fields.get("wal_log_hints setting"));
    assert.equal(control.dataChecksums, fields.get("Data page checksum version") !== "0");
  });
});

describe("prepare", () => {
  it("does nothing without a rejoin request, even on a running server", async () => {
    const result = await a.prepare();
    assert.equal(result.action, "none", result.text);
    assert.deepEqual(result.steps, []);
    assert.ok(a.has("postmaster.pid") && existsSync(join(directory, `.s.PGSQL.${a.port}.lock`)));
  });

  it("gives up while the source is in recovery, changes nothing, and leaves a note for the agent", async () => {
    await a.ask(b, { timeline: 1, unfinished: "1.3" });
    await a.stop();
    const result = await a.prepare({ sourceDeadlineMs: 300 });
    assert.equal(result.action, "given-up", result.text);
    assert.match(result.text, /postponing the rejoin.*\n.*in recovery/);
    assert.deepEqual(result.steps, ["given-up"]);
    assert.deepEqual(readLifecycle(a.stateDir).outcome, { ending: "given-up", token: "2.5", unfinished: "1.3" });
    removeFromLifecycle(a.stateDir, "outcome");
    await a.start();
  });

  it("refuses a source of another cluster", async () => {
    await b.ask(a, { systemIdentifier: "4711" });
    await b.stop();
    const result = await b.prepare({ sourceDeadlineMs: 300 });
    assert.match(result.text, /another cluster/);
    assert.deepEqual(result.steps, ["given-up"]);
    removeFromLifecycle(b.stateDir, "outcome");
    await b.start();
  });

  it("keeps the data if the source has restarted since its WAL was compared", async () => {
    await b.ask(a, { method: "rebuild", inStandbyCluster: true, sourceStartedAt: "1" });
    await b.stop();
    const result = await b.prepare({ sourceDeadlineMs: 300 });
    assert.match(result.text, /has not been compared/);
    assert.deepEqual(result.steps, ["given-up"]);
    removeFromLifecycle(b.stateDir, "outcome");
    await b.start();
  });

  it("refuses a data directory that a server is using", async () => {
    await b.ask(a);
    const { text } = await b.prepare({ serverDeadlineMs: 300 });
    assert.match(text, /PREPARE_SERVER_RUNNING/);
    removeFromLifecycle(b.stateDir, "order");
  });

  it("kills a child that a dead postmaster was forking, which would block every later start", async () => {
    const postmaster = b.postmasterPid();
    const before = childPids(postmaster);
    // A backend that knows neither user nor database yet is in no list of the server's processes.
    const client = connect(b.port, "127.0.0.1");
    client.on("error", () => {});
    const pid = await waitFor("a backend for the connection", () =>
      childPids(postmaster).find((child) => !before.includes(child)),
    );
    signal(pid, "SIGSTOP");
    await b.killPostmaster();
    assert.ok(b.refusesToStart(), "it has the old shared memory");
    const { action, text } = await b.prepare();
    assert.equal(action, "none", text);
    // Stopped in the middle of its start, it may have something that others of the server wait for.
    assert.match(text, new RegExp(`terminating processes left behind by a crashed server in .* \\(pid .*\\b${pid}\\b`));
    await b.start();
    client.destroy();
  });

  it("lets a killed server start although another server has its process ID", async () => {
    await b.killPostmaster();
    for (const path of [join(b.pgdata, "postmaster.pid"), join(directory, `.s.PGSQL.${b.port}.lock`)])
      writeFileSync(path, readFileSync(path, "utf8").replace(/^\d+/, String(a.postmasterPid())));
    const { action, text } = await b.prepare();
    assert.equal(action, "none", text);
    await b.start();
    assert.ok(a.isRunning());
  });

  it("F19: rewinds a killed primary, drops its unreplicated rows and keeps its pg_wal link", async () => {
    await diverge(a, b, "rewind");
    await a.ask(b);
    const result = await a.prepare();
    assert.equal(result.action, "rewound", result.text);
    await startsAndStreams(a, b);
    assert.equal(await a.value("SELECT count(*)::int FROM mark WHERE t LIKE 'lost%'"), 0);
    assert.ok(lstatSync(join(a.pgdata, "pg_wal")).isSymbolicLink());
  });

  it("F19: rebuilds when the WAL since the switch point is gone", async () => {
    await diverge(b, a, "no-wal");
    await b.ask(a);
    // The last common checkpoint lies in WAL that is not here any more.
    const control = readControlFile(b.pgdata);
    assert.equal(control.state, "in production");
    assert.equal((await b.prepare({ killAt: "phase:ready" })).status, null);
    const wal = join(b.stateDir, "staging", "pg_wal");
    rmSync(wal, { recursive: true });
    mkdirSync(join(wal, "archive_status"), { recursive: true, mode: 0o700 });
    for (const path of [wal, join(wal, "archive_status")]) own(path);
    const result = await b.prepare();
    assert.equal(result.action, "rebuilt", result.text);
    await startsAndStreams(b, a);
  });

  it("lets the agent decide again when another member is primary, and copies it only if the request stays the same", async () => {
    await diverge(a, b, "candidate");
    const gone = { node: "c", dsn: "host=127.0.0.1 port=1 user=postgres dbname=postgres" };
    await a.ask(b, { source: gone, candidates: [{ node: "b", dsn: b.dsn }] });
    assert.match((await a.prepare()).text, /postponing the rejoin: the primary is b now/);
    await a.ask(b, { source: gone, candidates: [{ node: "b", dsn: b.dsn }] });
    const result = await a.prepare();
    assert.equal(result.action, "rebuilt", result.text);
    await startsAndStreams(a, b);
    assert.ok(lstatSync(join(a.pgdata, "pg_wal")).isSymbolicLink());
  });

  it("copies tablespaces beside other files, but never into a directory that another server uses", async () => {
    const spaces = ["shared", "new"].map((name) => join(directory, `space-${name}`));
    for (const path of spaces) {
      mkdirSync(path);
      own(path);
    }
    // On one machine the standby gets the primary's directory.
    await b.query(`CREATE TABLESPACE shared LOCATION '${spaces[0]}'`);
    await caughtUp(b, a);
    await a.stop();
    // As on the root of a volume.
    mkdirSync(join(directory, "space-a", "lost+found"));
    await b.query(`CREATE TABLESPACE new LOCATION '${spaces[1]}'`);
    for (const space of ["shared", "new"]) {
      await b.query(`CREATE TABLE in_${space} TABLESPACE ${space} AS SELECT generate_series(1, 1000) AS id`);
    }
    await a.ask(b, { method: "rebuild" });
    const result = await a.prepare();
    assert.equal(result.action, "rebuilt", result.text);
    await startsAndStreams(a, b);
    await b.stop();
    await b.start();
    for (const server of [a, b]) {
      assert.equal(await server.value("SELECT count(*)::int FROM in_shared JOIN in_new USING (id)"), 1000, server.name);
    }
    await b.query("DROP TABLE in_shared, in_new");
    for (const space of ["shared", "new"]) await b.query(`DROP TABLESPACE ${space}`);
  });

  it("does not copy a primary that lacks the requested promotion's marker", async () => {
    await diverge(b, a, "unmarked");
    const gone = { node: "c", dsn: "host=127.0.0.1 port=1 user=postgres dbname=postgres" };
    await b.ask(a, { token: "3.1", source: gone, candidates: [{ node: "a", dsn: a.dsn }] });
    const result = await b.prepare({ sourceDeadlineMs: 300 });
    assert.match(result.text, /postponing the rejoin.*\n.*\n.*marker of 2\.5, not that of 3\.1 or a newer one/);
    assert.deepEqual(result.steps, ["given-up"]);
    assert.ok(existsSync(join(b.pgdata, "PG_VERSION")), "nothing was destroyed");
    await b.ask(a, { token: "3.1", source: gone, candidates: [{ node: "a", dsn: a.dsn }] });
    await a.query("DROP TABLE pg_replica.token");
    assert.match((await b.prepare({ sourceDeadlineMs: 300 })).text, /its data carries no marker, not that of 3\.1/);
    await a.mark(4, 1);
    await b.ask(a, { method: "rebuild", token: "3.1", source: gone, candidates: [{ node: "a", dsn: a.dsn }] });
    assert.equal((await b.prepare()).action, "rebuilt");
    await startsAndStreams(b, a);
    assert.deepEqual(await b.query("SELECT term::int, index::int FROM pg_replica.token"), [{ term: 4, index: 1 }]);
    await diverge(a, b, "and back");
    await a.ask(b);
    assert.equal((await a.prepare()).action, "rewound");
    await startsAndStreams(a, b);
  });

  it("allows only one run at a time", async () => {
    await diverge(b, a, "lock");
    await b.ask(a);
    const [one, two] = await Promise.all([b.prepare(), b.prepare()]);
    const outcomes = [one, two].map(
      (result) => result.action ?? (/PREPARE_LOCKED/.test(result.text) ? "locked" : result.text),
    );
    assert.ok(outcomes.includes("rewound"), outcomes.join("\n"));
    // The second one may also have come when the first had finished.
    assert.ok(outcomes.includes("locked") || outcomes.includes("none"), outcomes.join("\n"));
    await startsAndStreams(b, a);
  });
});

describe("a standby that is behind the switch point", () => {
  const newTimeline = async (server: RejoinServer) => {
    await server.stop();
    server.standAlone();
    await server.start();
    await server.promote();
  };
  const roles = async () =>
    ((await a.value("SELECT pg_is_in_recovery()")) === true ? [b, a] : [a, b]) as [RejoinServer, RejoinServer];

  it("is left unchanged if it shut down cleanly", async () => {
    const [primary, standby] = await roles();
    await standby.stop();
    await newTimeline(primary);
    await standby.ask(primary);
    // Nothing would restore a database that was lost with the shadow directory.
    await loseShadow(standby);
    const result = await standby.prepare();
    assert.equal(result.action, "unchanged", result.text);
    assert.equal(readLifecycle(standby.stateDir).outcome?.ending, "unchanged", "the agent is told");
    removeFromLifecycle(standby.stateDir, "outcome");
    await startsAndStreams(standby, primary);
  });

  it("is left unchanged if it was chosen but never promoted, however it stopped and whichever node answers", async () => {
    const [primary, standby] = await roles();
    const unpromotedOn = Number(await standby.value("SELECT received_tli FROM pg_stat_wal_receiver"));
    await standby.killPostmaster();
    await newTimeline(primary);
    // Of another primary, which ended before this standby had come to its fork: PostgreSQL would wait there for ever.
    const heardOf = join(standby.pgdata, "pg_wal", `${timelineName(unpromotedOn + 1)}.history`);
    writeFileSync(heardOf, `${unpromotedOn}\tF/0\tno recovery target specified\n`);
    own(heardOf);
    await standby.ask(primary, { unpromotedOn, source: { node: "nobody", dsn: "host=127.0.0.1 port=1" } });
    const result = await standby.prepare();
    assert.equal(result.action, "unchanged", result.text);
    assert.equal(readLifecycle(standby.stateDir).outcome?.ending, "unchanged", "the agent is told");
    removeFromLifecycle(standby.stateDir, "outcome");
    await startsAndStreams(standby, primary);
  });

  it("is re-cloned if that was ordered, although it was never promoted", async () => {
    const [primary, standby] = await roles();
    const unpromotedOn = Number(await standby.value("SELECT received_tli FROM pg_stat_wal_receiver"));
    await standby.stop();
    await standby.ask(primary, { method: "rebuild", unpromotedOn });
    const result = await standby.prepare();
    assert.equal(result.action, "rebuilt", result.text);
    await startsAndStreams(standby, primary);
  });

  it("is rewound if its promotion succeeded but was never reported", async () => {
    const [primary, standby] = await roles();
    const unpromotedOn = Number(await standby.value("SELECT received_tli FROM pg_stat_wal_receiver"));
    await standby.promote();
    await standby.stop();
    await newTimeline(primary);
    // Two promotions of one parent take the same number: the third one tells them apart.
    await newTimeline(primary);
    await standby.ask(primary, { unpromotedOn });
    const result = await standby.prepare();
    assert.equal(result.action, "rewound", result.text);
    await startsAndStreams(standby, primary);
  });

  it("is rewound if it was promoted manually and stopped before its first checkpoint", async () => {
    const [primary, standby] = await roles();
    const checkpointer = Number(
      await standby.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"),
    );
    signal(checkpointer, "SIGSTOP");
    // No number is taken twice in a cluster.
    await reserveTimelines(standby.pgdata, 50);
    await runTool("pg_ctl", ["-D", standby.pgdata, "-W", "-s", "promote"]);
    if (major >= 19) {
      // The promotion waits for the checkpointer to accept a signal barrier, so let that run while the startup process cannot.
      const waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'ProcSignalBarrier'";
      const startup = Number(await waitFor("the promotion to reach the barrier", () => standby.value(waiting)));
      signal(startup, "SIGSTOP");
      signal(checkpointer, "SIGCONT");
      await standby.query("CHECKPOINT");
      signal(checkpointer, "SIGSTOP");
      signal(startup, "SIGCONT");
    }
    await waitFor("the promotion", () => isInProduction(standby.pgdata));
    await standby.killPostmaster();
    signal(checkpointer, "SIGKILL");
    await waitFor("the killed server's processes to exit", () => serversIn(standby.pgdata).length === 0);
    standby.standAlone();
    await standby.start();
    await standby.stop();
    await primary.query("INSERT INTO mark VALUES ('past that fork')");
    await reserveTimelines(primary.pgdata, 51);
    await newTimeline(primary);
    correctHistory(primary.pgdata);
    await standby.ask(primary);
    const result = await standby.prepare();
    assert.equal(result.action, "rewound", result.text);
    await startsAndStreams(standby, primary);
  });

  it("loses no data if it crashed while receiving the switch point's segment on the new timeline", async () => {
    const [primary, standby] = await roles();
    await primary.query("DROP TABLE IF EXISTS kept; CREATE TABLE kept AS SELECT generate_series(1, 5000) AS id");
    // In this order the standby has everything up to the fork.
    await primary.stop();
    await standby.killPostmaster();
    await newTimeline(primary);
    const segment = String(await primary.value("SELECT pg_walfile_name(pg_current_wal_lsn())"));
    const wal = (server: RejoinServer, name: string) => join(server.pgdata, "pg_wal", name);
    const history = `${segment.slice(0, 8)}.history`;
    // As PostgreSQL leaves it when a timeline was heard of that was never come to.
    const [fork, ...earlier] = readFileSync(wal(primary, history), "latin1").trim().split("\n").reverse();
    const wrong = (fork as string).replace(/\t\S+/, "\tF/0");
    const unreached = (fork as string).replace(/^\d+/, "99");
    writeFileSync(wal(standby, history), [...earlier.reverse(), wrong, unreached, ""].join("\n"));
    const received = readFileSync(wal(primary, segment));
    // After a power failure any of the pages may be missing that were not synced yet.
    const end = Number(`0x${(fork as string).split(/[\t/]/)[2]}`) % received.length;
    const lastPage = end - (end % 8192);
    received.fill(0, lastPage - 24 * 8192, lastPage - 12 * 8192);
    writeFileSync(wal(standby, segment), received);
    for (const name of [history, segment]) own(wal(standby, name));
    const result = await standby.prepare();
    assert.equal(readFileSync(wal(standby, history), "latin1").trim().split("\n").at(-1), fork);
    assert.match(result.text, new RegExp(`repaired ${segment}`));
    standby.standAlone();
    await standby.start();
    // A standby accepts connections as soon as it is consistent, and goes on replaying.
    await standby.waitForTrue(`pg_last_wal_replay_lsn() >= '${(fork as string).split("\t")[1]}'`);
    assert.equal(await standby.value("SELECT count(*)::int FROM kept"), 5000);
    await standby.stop();
    await startsAndStreams(standby, primary);
  });

  it("streams again after its disk has truncated its current WAL segment", async () => {
    const [primary, standby] = await roles();
    const [name, offset] = String(
      await primary.value(
        "SELECT file_name || ' ' || file_offset FROM pg_walfile_name_offset(pg_current_wal_insert_lsn())",
      ),
    ).split(" ") as [string, string];
    await primary.query("DROP TABLE IF EXISTS cut; CREATE TABLE cut AS SELECT generate_series(1, 100) AS id");
    await standby.waitForTrue(`pg_last_wal_replay_lsn() >= '${await primary.value("SELECT pg_current_wal_lsn()")}'`);
    await standby.killPostmaster();
    const path = join(standby.pgdata, "pg_wal", name);
    const { size } = statSync(path);
    truncateSync(path, Number(offset) + 8192 + 100);
    assert.match((await standby.prepare()).text, new RegExp(`${name} was cut short`));
    assert.equal(statSync(path).size, size);
    await startsAndStreams(standby, primary);
    assert.equal(await standby.value("SELECT count(*)::int FROM cut"), 100);
  });

  it("is restarted as a standby after a kill, because pg_rewind would misread WAL from crash recovery", async () => {
    const [primary, standby] = await roles();
    await standby.killPostmaster();
    await newTimeline(primary);
    await standby.ask(primary);
    const result = await standby.prepare();
    assert.equal(result.action, "given-up", result.text);
    assert.match(result.text, /did not stop cleanly/);
    await standby.start();
    await standby.stop();
    await standby.ask(primary);
    assert.equal((await standby.prepare()).action, "unchanged");
    await startsAndStreams(standby, primary);
  });
});

describe("a killed prepare", () => {
  it("F15, F19: completes after being killed at every step", async () => {
    await diverge(a, b, "steps");
    await a.ask(b);
    const killed = new Set<string>();
    let refused = 0;
    for (;;) {
      // Each run is ended at the first step at which none was ended before.
      const result = await a.prepare({ killAt: allSteps.find((step) => !killed.has(step)) ?? "none" });
      if (result.status !== null) {
        assert.equal(result.status, 0, result.text);
        break;
      }
      killed.add(result.steps.at(-1) ?? "");
      // The next run resumes from the files that 0.10.0 has in this phase.
      if (result.steps.at(-1)?.startsWith("phase:")) storeAsReleased(a.stateDir);
      if (!existsSync(join(a.pgdata, "PG_VERSION"))) {
        assert.ok(a.refusesToStart(), `a plain start was not refused after ${result.steps.at(-1)}`);
        refused += 1;
      }
    }
    assert.ok(killed.size >= 15, [...killed].join(" "));
    assert.ok(refused >= 10, `${refused}`);
    await startsAndStreams(a, b);
  });

  it("keeps its tables' files when it repeats a rewind, but fetches again those that the killed run has created", async () => {
    for (const table of ["untouched", "dropped"])
      await b.query(`CREATE TABLE ${table} AS SELECT generate_series(1, 1000) AS n`);
    const [untouched, dropped] = [await fileOf(b, "untouched"), await fileOf(b, "dropped")];
    await b.query("VACUUM FREEZE untouched, dropped");
    await b.query("CHECKPOINT");
    await caughtUp(b, a);
    await a.stop();
    await b.query("DROP TABLE dropped");
    await b.stop();
    await a.start();
    await a.promote();
    await b.ask(a);
    const { ino, mtimeMs } = statSync(join(b.pgdata, untouched));
    assert.equal((await b.prepare({ killAt: "rewound" })).status, null);
    // A power failure can leave a file at its full size, but without its contents.
    const fetched = join(b.pgdata, "pg_replica", "staging.rewind", dropped);
    writeFileSync(fetched, Buffer.alloc(statSync(fetched).size));
    const result = await b.prepare();
    assert.equal(result.action, "rewound", result.text);
    const after = statSync(join(b.pgdata, untouched));
    assert.deepEqual([after.ino, after.mtimeMs], [ino, mtimeMs]);
    await startsAndStreams(b, a);
    assert.equal(await b.value("SELECT count(*)::int FROM dropped"), 1000);
    // Make b the primary again. The databases that are lost with the shadow directory are fetched whole.
    await diverge(a, b, "back");
    await a.ask(b);
    await loseShadow(a);
    assert.equal((await a.prepare()).action, "rewound");
    await startsAndStreams(a, b);
  });

  it("finishes a full copy that is killed after each of its steps", async () => {
    await a.stop();
    await a.ask(b, { method: "rebuild" });
    for (const killAt of ["copied", "phase:rebuild", "deleted", "phase:move-in"]) {
      assert.equal((await a.prepare({ killAt })).status, null, killAt);
    }
    assert.equal((await a.prepare()).action, "finished");
    await startsAndStreams(a, b);
  });

  it("completes after its process group is killed at random moments", async () => {
    let [old, next] = [b, a];
    let kills = 0;
    for (let round = 0; round < 2; round += 1) {
      await diverge(old, next, `random-${round}`);
      await old.ask(next);
      for (let attempt = 0; attempt < 4; attempt += 1) {
        // The early moments first: after a run that was done in time there is nothing left to interrupt.
        const result = await old.prepare({ killAfterMs: Math.floor(50 * 3 ** attempt * Math.random()) });
        if (result.status === null) kills += 1;
        else assert.equal(result.status, 0, result.text);
      }
      const result = await old.prepare();
      assert.equal(result.status, 0, result.text);
      await startsAndStreams(old, next);
      [old, next] = [next, old];
    }
    assert.ok(kills > 0, "no run was killed");
  });
});

async function loseShadow(server: RejoinServer): Promise<void> {
  assert.equal((await server.prepare({ killAt: "rewound" })).status, null);
  rmSync(join(server.pgdata, "pg_replica", "staging.rewind"), { recursive: true });
}

async function fileOf(server: RejoinServer, table: string): Promise<string> {
  return String(await server.value(`SELECT pg_relation_filepath('${table}')`));
}

const allSteps = [
  "phase:recover",
  "phase:move-out",
  "move-out:PG_VERSION",
  "move-out:base",
  "move-out:global",
  "move-out:pg_wal",
  "move-out:pg_xact",
  "phase:ready",
  "phase:rewind",
  "rewound",
  "phase:apply",
  "applied",
  "phase:move-in",
  "standby-signal",
  "move-in:base",
  "move-in:global",
  "move-in:pg_tblspc",
  "move-in:pg_wal",
  "move-in:PG_VERSION",
  "staging-removed",
];
