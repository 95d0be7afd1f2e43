// The walsenders of standbys keep nobody waiting when their server stops or dies, and wait for their slots in a new primary.
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { formatToken } from "../../../src/control/token.js";
import { isAttached } from "../../../src/postgres/prepare/orphans.js";
import { serversIn, titleOf } from "../../../src/postgres/prepare/processes.js";
import { memberName, memberSlotName } from "../../../src/postgres/replication/slots.js";
import { waitForShutdownCheckpoint } from "../../../src/postgres/server/postmaster.js";
import { compilePreload } from "../../preload.js";
import { signal } from "../../signal.js";
import { agentPid, asPostgres, processIsAlive, Server, until, workerOf } from "./server.js";
import { Attempt, eventually, freeze, isFrozen, reconfigure, Standby } from "./standby.js";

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

async function pidOf(server: Server, name: string): Promise<number> {
  return (await server.value(`SELECT pid FROM pg_stat_activity WHERE application_name = '${name}'`)) as number;
}

describe("walsenders when the postmaster dies", () => {
  it("one that does not notice it is killed, also though it is in no database", async () => {
    const server = await (await Server.create()).start();
    try {
      await server.makeWritable();
      await server.walsender("postgres", "physical", "true");
      const walsender = await pidOf(server, "physical");
      await freeze(walsender);
      process.kill(server.postmasterPid(), "SIGKILL");
      await until("the end of the walsender", () => !processIsAlive(walsender));
    } finally {
      await server.destroy();
    }
  });

  it("a physical one leaves shared memory and ends without its exit handlers, and only then; one in a database has them", async () => {
    // One of the handlers writes these lines.
    const server = await (await Server.create({ log_disconnections: "on", log_line_prefix: "%a " })).start();
    const hasLeft = (name: string) => server.log().includes(`${name} LOG:  disconnection:`);
    try {
      await server.makeWritable();
      await (await server.walsender("postgres", "early", "true")).end();
      await until("the exit handlers of a walsender in a living server", () => hasLeft("early"));
      await server.walsender("postgres", "physical", "true");
      await server.walsender("postgres", "logical", "database");
      const walsenders = [await pidOf(server, "physical"), await pidOf(server, "logical")];
      const memory = server.read("postmaster.pid").split("\n")[6]?.trim().split(/\s+/)[1] ?? "";
      assert.deepEqual(
        walsenders.filter((pid) => isAttached(pid, memory)),
        walsenders,
      );
      // It would kill them both.
      const worker = workerOf(agentPid(server));
      await freeze(worker);
      try {
        process.kill(server.postmasterPid(), "SIGKILL");
        await until(
          "both have left the data directory",
          () => !serversIn(server.data).some((pid) => walsenders.includes(pid)),
        );
        // Nobody would wait for one that is left, and the server would not start.
        assert.deepEqual(
          walsenders.filter((pid) => isAttached(pid, memory)),
          [],
        );
        await until("the end of the walsenders", () => !walsenders.some(processIsAlive));
      } finally {
        process.kill(worker, "SIGCONT");
      }
      assert.deepEqual([hasLeft("physical"), hasLeft("logical")], [false, true]);
    } finally {
      await server.destroy();
    }
  });

  it("a physical one rests before it ends, and has hung up by then", async () => {
    const server = await Server.create();
    try {
      await server.start([], { LD_PRELOAD: compilePreload("integration/extension/rest-shim.c", server.folder) });
      await server.makeWritable();
      let hasHungUp = false;
      (await server.walsender("postgres", "physical", "true")).on("end", () => {
        hasHungUp = true;
      });
      const walsender = await pidOf(server, "physical");
      const worker = workerOf(agentPid(server));
      await freeze(worker);
      try {
        process.kill(server.postmasterPid(), "SIGKILL");
        await until("the walsender is held in its rest", () => processIsAlive(walsender) && isFrozen(walsender));
        await until("the end of the connection", () => hasHungUp);
      } finally {
        signal(walsender, "SIGKILL");
        process.kill(worker, "SIGCONT");
      }
    } finally {
      await server.destroy();
    }
  });
});

describe("the walsender of a member in a new primary", () => {
  const [parent, token] = [
    { term: 1, index: 1 },
    { term: 2, index: 7 },
  ];
  let server: Server;
  before(async () => {
    // Longer than any test waits: who comes in was let in.
    server = await Server.create({ "pg_replica.connection_wait": "1min", authentication_timeout: "10min" });
    await server.start();
    await server.makeWritable(formatToken(token));
  });
  after(() => server.destroy());

  const makeSlot = (name: string) => server.value(`SELECT pg_create_physical_replication_slot('${name}', true)`);
  const arrive = (name: string) =>
    new Attempt(server.walsender("postgres", name, "true").then((client) => client.end()));
  const untilIn = (attempt: Attempt) => until("the walsender is let in", () => attempt.outcome === "acknowledged");
  const isWaiting = () => serversIn(server.data).some((pid) => /waiting for its replication slot/.test(titleOf(pid)));

  it("waits until the slot of this promotion is made and free", async () => {
    await makeSlot(memberSlotName(2, parent));
    const first = arrive(memberName(2));
    await until("the walsender waits", isWaiting);
    await makeSlot(memberSlotName(2, token));
    await untilIn(first);

    await makeSlot(memberSlotName(3, parent));
    // A temporary slot is held for as long as its session lives, as any is while it is being made.
    const maker = await server.connect();
    await maker.query("SELECT pg_create_physical_replication_slot($1, true, true)", [memberSlotName(3, token)]);
    const second = arrive(memberName(3));
    await until("the walsender waits", isWaiting);
    await maker.end();
    await server.value(`SELECT pg_drop_replication_slot('${memberSlotName(3, parent)}')`);
    await untilIn(second);
  });

  it("does not wait without an older slot of its own, and nobody else does", async () => {
    await makeSlot(memberSlotName(40, parent));
    await makeSlot("backup_1_1");
    for (const name of [memberName(4), "backup"]) await untilIn(arrive(name));
  });

  it("waits no longer than connection_wait", async () => {
    await makeSlot(memberSlotName(5, parent));
    await reconfigure(server, { "pg_replica.connection_wait": "20ms" });
    await untilIn(arrive(memberName(5)));
  });
});
