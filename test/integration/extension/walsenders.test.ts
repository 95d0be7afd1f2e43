// The walsenders of standbys keep nobody waiting when their server stops or dies.
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { waitForShutdownCheckpoint } from "../../../src/postgres/postmaster.js";
import { agentPid, asPostgres, processIsAlive, Server, until, workerOf } from "./server.js";
import { eventually, freeze, Standby } from "./standby.js";

describe("walsenders at a fast stop", () => {
  let server: Server;
  let standby: Standby;
  before(async () => {
    server = await (await Server.create({ wal_level: "logical" })).start();
    await server.makeWritable();
    await server.value("CREATE PUBLICATION everything FOR ALL TABLES");
    await server.value("SELECT pg_create_logical_replication_slot('subscriber', 'pgoutput')");
    standby = await Standby.of(server, "standby");
  });
  after(async () => {
    await standby.stop();
    await server.destroy();
  });

  /** A walsender that speaks SQL: it outlives the backends in a shutdown. */
  async function watch(): Promise<(name: string, column: string) => Promise<unknown>> {
    const client = await server.walsender("postgres", "watcher", "database");
    return async (name, column) => {
      const sql = `SELECT ${column} AS value FROM pg_stat_replication WHERE application_name = '${name}'`;
      return (await client.query(sql)).rows[0]?.value;
    };
  }

  function subscribe(): Promise<unknown> {
    const source = `host=${server.folder} port=${server.port} user=postgres dbname=postgres application_name=subscriber`;
    const plugin = ["-o", "proto_version=1", "-o", "publication_names=everything"];
    const run = ["--start", "--no-loop", "--status-interval=1", "--file=-"];
    return asPostgres("pg_recvlogical", ["-d", source, "--slot=subscriber", ...plugin, ...run]);
  }

  it("a standby's is told while backends are left, and still sends the checkpoint; a subscriber's is not", async () => {
    const subscription = subscribe();
    const seen = await watch();
    for (const name of ["standby", "subscriber"]) {
      await eventually(`${name} streams`, async () => (await seen(name, "state")) === "streaming");
    }
    const postmaster = server.postmasterPid();
    // The checkpointer waits for it.
    const backend = (await (await server.connect()).query("SELECT pg_backend_pid() AS pid")).rows[0].pid as number;
    await freeze(backend);
    try {
      await server.say({ type: "stop", mode: "fast" });
      await eventually("the standby's walsender knows", async () => (await seen("standby", "state")) === "stopping");
      // One that was told would end with the next answer of its subscriber.
      const later = await seen("standby", "(now() + '200 ms')::text");
      await eventually(
        "the subscriber stays",
        async () => (await seen("subscriber", `reply_time > '${later}'`)) === true,
      );
    } finally {
      process.kill(backend, "SIGCONT");
    }
    await until("the end of the postmaster", () => !processIsAlive(postmaster));
    await subscription;
    const endLsn = await waitForShutdownCheckpoint(server.data, 0);
    assert.equal(await standby.value("SELECT pg_last_wal_receive_lsn()"), endLsn);
  });
});

describe("walsenders when the postmaster dies", () => {
  it("a physical one ends without its exit handlers, and only then; one in a database has them", async () => {
    // One of the handlers writes these lines.
    const server = await (await Server.create({ log_disconnections: "on", log_line_prefix: "%a " })).start();
    const hasLeft = (name: string) => server.log().includes(`${name} LOG:  disconnection:`);
    const pidOf = async (name: string) =>
      (await server.value(`SELECT pid FROM pg_stat_activity WHERE application_name = '${name}'`)) as number;
    try {
      await server.makeWritable();
      await (await server.walsender("postgres", "early", "true")).end();
      await until("the exit handlers of a walsender in a living server", () => hasLeft("early"));
      await server.walsender("postgres", "physical", "true");
      await server.walsender("postgres", "logical", "database");
      const walsenders = [await pidOf("physical"), await pidOf("logical")];
      // It would kill them both.
      const worker = workerOf(agentPid(server));
      await freeze(worker);
      try {
        process.kill(server.postmasterPid(), "SIGKILL");
        await until("the end of the walsenders", () => !walsenders.some(processIsAlive));
      } finally {
        process.kill(worker, "SIGCONT");
      }
      assert.deepEqual([hasLeft("physical"), hasLeft("logical")], [false, true]);
    } finally {
      await server.destroy();
    }
  });
});
