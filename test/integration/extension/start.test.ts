// What the extension enforces when the server starts.
// @postgres 13 18
import assert from "node:assert/strict";
import { appendFileSync, cpSync, existsSync, readFileSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { describe, it } from "node:test";
import { bindir, major, pgConfig, tryTool } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { FakeAgentServer } from "./server.js";

/** The third is taken with the fourth only: some set both before a bulk load. */
const overruled = {
  restart_after_crash: "on",
  hot_standby: "off",
  wal_level: "minimal",
  max_wal_senders: "0",
  track_activities: "off",
};

/** Runs `body` on a fresh server that is not started yet. */
async function withServer(settings: Record<string, string | null>, body: (server: FakeAgentServer) => Promise<void>) {
  const server = await FakeAgentServer.create(settings);
  try {
    await body(server);
  } finally {
    await server.destroy();
  }
}

describe("start: always in standby mode", () => {
  it("F18: forces recovery, and again after a promotion", () =>
    withServer({}, async (server) => {
      await server.start();
      assert.equal(server.has("standby.signal"), true);
      assert.equal(await server.value("SELECT pg_is_in_recovery()"), true);
      await server.promote();
      assert.equal(server.has("standby.signal"), false);
      await server.stop("immediate");
      await server.start();
      assert.equal(await server.value("SELECT pg_is_in_recovery()"), true);
    }));

  it("forces its settings over files, ALTER SYSTEM and the command line", () =>
    withServer(overruled, async (server) => {
      await server.start(["-c", "wal_retrieve_retry_interval=5s", "-c", "wal_log_hints=off"]);
      await server.value("ALTER SYSTEM SET restart_after_crash = on");
      await server.value("SELECT pg_reload_conf()");
      await waitFor("the reload", () => server.log().includes("reloading configuration files"));
      for (const [name, value] of [
        ["restart_after_crash", "off"],
        ["hot_standby", "on"],
        ["wal_log_hints", "on"],
        ["wal_retrieve_retry_interval", "500ms"],
        ["wal_level", "replica"],
        // Later versions tell what a process waits for in any case.
        ...(major < 14 ? [["track_activities", "on"] as const] : []),
      ] as const) {
        assert.equal(await server.value(`SHOW ${name}`), value, name);
        assert.equal(await server.value(`SELECT source FROM pg_settings WHERE name = '${name}'`), "override", name);
      }
    }));

  it("ignores leftover recovery targets, and refuses to start during point-in-time recovery", () =>
    withServer({ recovery_target_time: "2020-01-01 00:00:00+00", recovery_target_timeline: "1" }, async (server) => {
      server.write("recovery.signal", "");
      assert.notEqual(await server.tryStart(), 0);
      assert.match(server.log(), /FATAL: .*is configured for point-in-time recovery and would replay past the target/);
      assert.match(server.log(), /"recovery\.signal" exists, .* sets recovery_target_time, recovery_target_timeline\./);
      assert.equal(server.has("standby.signal"), false, "the recovery can go on as it was meant");
      rmSync(join(server.pgdata, "recovery.signal"));

      await server.start();
      assert.match(
        server.log(),
        /LOG: .*ignoring leftover point-in-time recovery settings: recovery_target_time, recovery_target_timeline\n/,
      );
      assert.equal(await server.value("SHOW recovery_target_time"), "");
      assert.equal(await server.value("SHOW recovery_target_timeline"), "latest");
      await server.promote();
      assert.equal(await server.value("SELECT pg_is_in_recovery()"), false);
    }));

  it("raises limits that are below those in pg_control", () =>
    withServer(
      { max_connections: "90", max_worker_processes: "3", max_locks_per_transaction: "50" },
      async (server) => {
        await server.start();
        assert.match(
          server.log(),
          new RegExp(
            `LOG: .*starting with max_connections = 100 instead of 90, max_worker_processes = 8 instead of 3, max_locks_per_transaction = ${major >= 19 ? 128 : 64} instead of 50\n`,
          ),
        );
        assert.equal(await server.value("SHOW max_connections"), "100");
        await server.promote();
        await server.stop();
        await server.start(["-c", "max_connections=120"]);
        assert.equal(await server.value("SHOW max_connections"), "120", "more is taken as it is");
      },
    ));

  it("defaults recovery_init_sync_method to syncfs, unless it is configured", async () => {
    // PostgreSQL 13 knows only one way.
    const isKnown = major >= 14;
    for (const chosen of isKnown ? [null, "fsync"] : [null]) {
      await withServer({ recovery_init_sync_method: chosen }, async (server) => {
        await server.start();
        const check = "SELECT setting FROM pg_settings WHERE name = 'recovery_init_sync_method'";
        assert.equal(await server.value(check), isKnown ? (chosen ?? "syncfs") : undefined);
      });
    }
  });

  it("F18: shuts down after a backend crash instead of restarting writable", () =>
    withServer({}, async (server) => {
      await (await server.start()).promote();
      const postmaster = server.postmasterPid();
      const checkpointer = await server.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'");
      process.kill(checkpointer as number, "SIGKILL");
      await waitFor("the end of the postmaster", () => !existsSync(`/proc/${postmaster}`));
    }));

  it("starts without an upstream, keeps the rest of postgresql.auto.conf, and takes a new one by reload", () =>
    withServer({ primary_conninfo: "host=in_postgresql_conf" }, async (server) => {
      server.write(
        "postgresql.auto.conf",
        [
          "# kept",
          "primary_conninfo = 'host=one'",
          "  PRIMARY_CONNINFO='host=two'",
          "primary_slot_name = 'slot'",
          "primary_conninfo_like.thing = 'kept'",
          "restore_command = 'false'",
          "work_mem = '7MB'",
        ].join("\n"),
      );
      await server.start();
      assert.equal(
        server.read("postgresql.auto.conf"),
        "# kept\nprimary_conninfo_like.thing = 'kept'\nrestore_command = 'false'\nwork_mem = '7MB'\nprimary_conninfo = ''\n",
      );
      assert.equal(await server.value("SHOW primary_conninfo"), "");
      assert.equal(await server.value("SHOW primary_slot_name"), "");
      assert.equal(await server.value("SHOW work_mem"), "7MB");
      assert.equal(await server.value("SHOW restore_command"), "", "nothing comes from the archive before a reload");
      await server.value("ALTER SYSTEM SET primary_conninfo = 'host=/nowhere'");
      await server.value("ALTER SYSTEM SET primary_slot_name = 'new'");
      await server.value("SELECT pg_reload_conf()");
      // The startup process takes it too: a receiver tries to connect there.
      await waitFor("a connection attempt to the new upstream", () => server.log().includes("/nowhere/"));
      assert.equal(await server.value("SHOW primary_conninfo"), "host=/nowhere");
      assert.equal(await server.value("SHOW primary_slot_name"), "new");
      if (major >= 14) assert.equal(await server.value("SHOW restore_command"), "false");
    }));

  it("starts a base backup although the archive has a manually promoted timeline", () =>
    withServer({}, async (server) => {
      const copy = join(server.directory, "copy");
      server.write("../archive/00000003.history", "2\t0/100\tpromoted by hand\n");
      server.configure({ restore_command: `cp ${server.directory}/archive/%f %p` });
      await (await server.start()).promote();
      const from = ["-h", server.directory, "-p", String(server.port), "-U", "postgres"];
      const done = await tryTool("pg_basebackup", [...from, "-D", copy, "-c", "fast", "-X", "fetch"]);
      assert.equal(done.code, 0, done.stderr);
      await server.stop("immediate");
      rmSync(server.pgdata, { recursive: true });
      renameSync(copy, server.pgdata);
      await server.start();
      assert.equal(await server.value("SELECT pg_is_in_recovery()"), true);
    }));

  it("does not flood the log while the upstream is unreachable", () =>
    withServer({}, async (server) => {
      await server.start();
      await server.value("ALTER SYSTEM SET primary_conninfo = 'host=/nowhere'");
      await server.value("SELECT pg_reload_conf()");
      await waitFor("a connection attempt", () => server.log().includes("/nowhere/"));
      // Many turns of the loop are seen to have begun a wait; each would have written its line. The gap between two waits
      // lasts only a few milliseconds.
      await server.query(`SET statement_timeout = '120s';
        DO $$ DECLARE waits int := 0; was_waiting bool := false; is_waiting bool;
        BEGIN
          WHILE waits < 10 LOOP
            PERFORM pg_sleep(0.001), pg_stat_clear_snapshot();
            is_waiting := EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'RecoveryRetrieveRetryInterval');
            IF is_waiting AND NOT was_waiting THEN waits := waits + 1; END IF;
            was_waiting := is_waiting;
          END LOOP;
        END $$`);
      assert.ok((server.log().match(/\/nowhere\//g) ?? []).length <= 3);
      assert.ok((server.log().match(/waiting for WAL to become available/g) ?? []).length <= 3);
    }));

  it("lets the startup process acknowledge a reload", () =>
    withServer({}, async (server) => {
      await server.start();
      await server.makeWritable();
      await server.value("CREATE EXTENSION pg_replica");
      await server.stop();
      await server.start();
      const generation = "SELECT pg_replica.startup_generation()";
      assert.equal(await server.value(generation), 0);
      await server.value("ALTER SYSTEM SET pg_replica.reload_generation = 41");
      await server.value("SELECT pg_reload_conf()");
      await server.waitForTrue("pg_replica.startup_generation() = 41");
      assert.doesNotMatch(server.log(), /removed from configuration file/);
    }));
});

describe("start: refused", () => {
  for (const name of ["lifecycle", "rejoin.json", "rejoin.phase", "rejoin.hold"]) {
    it(`while ${name} marks a pending rejoin, with the command to run`, () =>
      withServer({}, async (server) => {
        server.write(`pg_replica/${name}`, name === "lifecycle" ? "rewind\n{}" : "{}");
        assert.notEqual(await server.tryStart(), 0);
        assert.match(server.log(), /FATAL: .*must rejoin/);
        assert.match(server.log(), /HINT: .*pg_replica prepare -D/);
        assert.equal(server.has("standby.signal"), false);
      }));
  }

  it("without a node name", () =>
    withServer({ "pg_replica.node_id": null }, async (server) => {
      assert.notEqual(await server.tryStart(), 0);
      assert.match(server.log(), /FATAL: .*pg_replica\.node_id is not set/);
      assert.match(server.log(), /HINT: .*pg_replica\.node_id/);
    }));

  it("with primary_conninfo on the command line", () =>
    withServer({}, async (server) => {
      assert.notEqual(await server.tryStart(["-c", "primary_conninfo=host=x"]), 0);
      assert.match(server.log(), /FATAL: .*primary_conninfo must not be set on the server's command line/);
    }));

  it("with the socket directory inside the data directory", () =>
    withServer({}, async (server) => {
      server.configure({ unix_socket_directories: server.pgdata });
      assert.notEqual(await server.tryStart(), 0);
      assert.match(server.log(), /FATAL: .*no usable directory for the agent's local socket/);
    }));

  it("with an invalid value in postgresql.conf", () =>
    withServer({ "pg_replica.peers": "a=h:1,a=h:2" }, async (server) => {
      assert.notEqual(await server.tryStart(), 0);
      assert.match(server.log(), /FATAL: .*invalid value for parameter "pg_replica.peers"/);
      assert.match(server.log(), /DETAIL: .*"a" appears more than once/);
    }));

  it("with a number out of range in postgresql.conf", () =>
    withServer({ "pg_replica.raft_port": "70000" }, async (server) => {
      assert.notEqual(await server.tryStart(), 0);
      assert.match(server.log(), /FATAL: .*70000 is outside the valid range/);
    }));
});

describe("start: other modes are unaffected", () => {
  it("postgres -C works, even for a setting computed at run time", () =>
    withServer({ primary_conninfo: "host=x" }, async (server) => {
      const conf = server.read("postgresql.auto.conf");
      // Version 15 is the first with settings that -C computes.
      const asked = major >= 15 ? "shared_memory_size" : "max_connections";
      for (const args of [["-C", asked], [`-C${asked}`], ["-C", "primary_conninfo"]]) {
        const done = await tryTool("postgres", ["-D", server.pgdata, ...args]);
        assert.equal(done.code, 0, done.stderr);
        assert.match(done.stdout, /^(\d+|host=x)$/m);
      }
      assert.equal(server.has("standby.signal"), false);
      assert.equal(server.read("postgresql.auto.conf"), conf);
    }));

  it("postgres --single works", () =>
    withServer({ "pg_replica.node_id": null }, async (server) => {
      const postgres = join(bindir, "postgres");
      const script = 'echo "CREATE TABLE t (a int)" | "$0" --single -D "$1" postgres';
      const done = await tryTool("/bin/sh", ["-c", script, postgres, server.pgdata]);
      assert.equal(done.code, 0, done.stderr);
      assert.doesNotMatch(done.stderr + done.stdout, /ERROR|FATAL/);
      assert.equal(server.has("standby.signal"), false);
    }));

  it("initdb works with the library preloaded by its settings", () =>
    withServer({}, async (server) => {
      const target = join(server.directory, "fresh");
      const share = join(server.directory, "share");
      cpSync(pgConfig("--sharedir"), share, { recursive: true, dereference: true });
      appendFileSync(join(share, "postgresql.conf.sample"), "shared_preload_libraries = 'pg_replica'\n");
      const done = await tryTool("initdb", ["-L", share, "-D", target, "-N"]);
      assert.equal(done.code, 0, done.stderr);
      assert.match(readFileSync(join(target, "postgresql.conf"), "utf8"), /'pg_replica'/);
      assert.equal(existsSync(join(target, "standby.signal")), false);
    }));

  it("a member with pg_replica.enabled = off does not start as a second primary", () =>
    withServer({ "pg_replica.enabled": "off" }, async (server) => {
      await server.start();
      await server.stop();
      server.write("pg_replica/meta", "{}");
      assert.notEqual(await server.tryStart(), 0);
      assert.match(server.log(), /belongs to a cluster and would start as a second primary/);
      server.write("standby.signal", "");
      await server.start();
      assert.equal(await server.value("SELECT pg_is_in_recovery()"), true, "as a standby it harms nobody");
      await server.stop();
      rmSync(join(server.pgdata, "standby.signal"));
      await server.start([], { PG_REPLICA_DISABLE: "1" });
      assert.equal(
        await server.value("SELECT pg_is_in_recovery()"),
        false,
        "the environment variable disables pg_replica",
      );
    }));

  it("PG_REPLICA_DISABLE=1 acts like pg_replica.enabled = off", () =>
    withServer({}, async (server) => {
      await server.start([], { PG_REPLICA_DISABLE: "1" });
      assert.equal(await server.value("SHOW pg_replica.enabled"), "off");
      await server.value("CREATE TABLE t (a int)");
      assert.equal(server.has("standby.signal"), false);
    }));
});
