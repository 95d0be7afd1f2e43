// In quorum mode, nothing but a standby's confirmation leads to the acknowledgment of a commit.
// @postgres 16 18 19
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, describe, it } from "node:test";
import type pg from "pg";
import { processIsAlive } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { lateWriter } from "./late-writer.js";
import { RawClient } from "./raw-client.js";
import type { FakeAgentServer } from "./server.js";
import {
  Attempt,
  backendPid,
  cancelWhileWaiting,
  createPair,
  freeze,
  insert,
  quorum,
  row,
  type Standby,
  waitsForStandby,
} from "./standby.js";

interface Way {
  readonly name: string;
  /** Runs while the standby is alive. */
  readonly prepare?: (client: pg.Client) => Promise<unknown>;
  /** What waits. */
  readonly commit: (client: pg.Client) => Promise<unknown>;
  /** True once it has happened on a server. */
  readonly seen: string;
  /** A standby does not list prepared transactions. */
  readonly unseenOnStandby?: boolean;
}

const prepared = (gid: string) => `SELECT count(*) > 0 FROM pg_prepared_xacts WHERE gid = '${gid}'`;

/** Each way to commit, under a name of its own, so that a table of them can run on one server. */
function waysToCommit(tag: string): readonly Way[] {
  return [
    { name: "an autocommit statement", commit: (c) => c.query(insert(`auto ${tag}`)), seen: row(`auto ${tag}`) },
    {
      name: "COMMIT of a block",
      prepare: (c) => c.query(`BEGIN; ${insert(`block ${tag}`)}`),
      commit: (c) => c.query("COMMIT"),
      seen: row(`block ${tag}`),
    },
    {
      name: "COMMIT with a savepoint",
      prepare: (c) => c.query(`BEGIN; SAVEPOINT s; ${insert(`savepoint ${tag}`)}`),
      commit: (c) => c.query("COMMIT"),
      seen: row(`savepoint ${tag}`),
    },
    {
      name: "the extended protocol",
      commit: (c) => c.query("INSERT INTO t VALUES ($1)", [`extended ${tag}`]),
      seen: row(`extended ${tag}`),
    },
    {
      name: "COMMIT in the extended protocol",
      prepare: (c) => c.query(`BEGIN; ${insert(`extended commit ${tag}`)}`),
      commit: (c) => c.query({ text: "COMMIT", name: "commit" }),
      seen: row(`extended commit ${tag}`),
    },
    {
      name: "several statements in one string",
      commit: (c) => c.query(`${insert(`first ${tag}`)}; ${insert(`last ${tag}`)}`),
      seen: row(`last ${tag}`),
    },
    {
      name: "INSERT .. RETURNING of many rows",
      commit: (c) => c.query(`INSERT INTO t SELECT 'many ${tag}' FROM generate_series(1, 5000) RETURNING way`),
      seen: row(`many ${tag}`),
    },
    {
      name: "DDL",
      commit: (c) => c.query(`CREATE TABLE "d ${tag}" ()`),
      seen: `SELECT to_regclass('"d ${tag}"') <> 0`,
    },
    { name: "COPY", commit: (c) => c.query(`COPY t FROM PROGRAM 'echo copy ${tag}'`), seen: row(`copy ${tag}`) },
    {
      name: "PREPARE TRANSACTION",
      prepare: (c) => c.query(`BEGIN; ${insert("prepared")}`),
      commit: (c) => c.query(`PREPARE TRANSACTION 'p ${tag}'`),
      seen: prepared(`p ${tag}`),
      unseenOnStandby: true,
    },
    {
      name: "COMMIT PREPARED",
      prepare: (c) => c.query(`BEGIN; ${insert(`2pc ${tag}`)}; PREPARE TRANSACTION 'c ${tag}'`),
      commit: (c) => c.query(`COMMIT PREPARED 'c ${tag}'`),
      seen: row(`2pc ${tag}`),
    },
    {
      name: "ROLLBACK PREPARED",
      prepare: (c) => c.query(`BEGIN; ${insert(`rolled back ${tag}`)}; PREPARE TRANSACTION 'r ${tag}'`),
      commit: (c) => c.query(`ROLLBACK PREPARED 'r ${tag}'`),
      seen: `SELECT count(*) = 0 FROM pg_prepared_xacts WHERE gid = 'r ${tag}'`,
    },
  ];
}

describe("waiting for a standby in quorum mode", () => {
  let server: FakeAgentServer;
  let standby: Standby;
  before(async () => {
    ({ server, standby } = await createPair(quorum, {}, (primary) =>
      primary.configure({ shared_preload_libraries: `${lateWriter(primary.directory)}, pg_replica` }),
    ));
  });
  afterEach(() => standby.thaw());
  after(async () => {
    await standby.destroy();
    await server.destroy();
  });

  async function start(way: Way): Promise<{ client: pg.Client; pid: number; attempt: Attempt; notices: string[] }> {
    const client = await server.connect();
    const notices: string[] = [];
    client.on("notice", (notice) => notices.push(notice.message ?? ""));
    const pid = await backendPid(client);
    await way.prepare?.(client);
    await standby.freeze();
    const attempt = new Attempt(way.commit(client));
    await waitsForStandby(server, pid);
    return { client, pid, attempt, notices };
  }

  async function replicated(sql: string): Promise<void> {
    await waitFor(`on the standby: ${sql}`, async () => (await standby.value(sql)) === true);
  }

  for (const way of waysToCommit("cancel")) {
    it(`F7: continues after a cancel: ${way.name}`, async () => {
      const { client, pid, attempt, notices } = await start(way);
      await cancelWhileWaiting(server, pid);
      assert.equal(attempt.outcome, "waiting");
      const lsn = await server.value("SELECT pg_current_wal_flush_lsn()");
      standby.thaw();
      await attempt.acknowledged();
      await replicated(way.unseenOnStandby ? `SELECT pg_last_wal_replay_lsn() >= '${lsn}'` : way.seen);
      assert.deepEqual(
        notices.filter((text) => text.includes("cancel")),
        ["pg_replica: cancel request came too late: the commit was waiting for a standby"],
      );
      // The cancel is used up, and the next one works.
      await client.query("SELECT 1");
      const sleep = new Attempt(client.query("SELECT pg_sleep(600)"));
      await waitFor("the statement to sleep", async () => {
        const sql = `SELECT wait_event FROM pg_stat_activity WHERE pid = ${pid}`;
        return (await server.value(sql)) === "PgSleep";
      });
      await server.value(`SELECT pg_cancel_backend(${pid})`);
      assert.equal((await sleep.failed()).code, "57014");
    });
  }

  for (const way of waysToCommit("terminate")) {
    it(`F7: continues unseen after pg_terminate_backend, which closes the connection: ${way.name}`, async () => {
      const { pid, attempt } = await start(way);
      await server.value(`SELECT pg_terminate_backend(${pid})`);
      assert.match((await attempt.failed()).message, /terminated/);
      await waitsForStandby(server, pid);
      // PostgreSQL lists a prepared transaction before it waits, and stops listing it when its end begins.
      if (!way.seen.includes("pg_prepared_xacts")) assert.notEqual(await server.value(way.seen), true);
      standby.thaw();
      await waitFor("the end of its process", () => !processIsAlive(pid));
      assert.equal(await server.value(way.seen), true);
    });
  }

  it("also applies if an earlier library makes the only write, during the commit", async () => {
    const late = "BEGIN; SET LOCAL application_name = 'late writer'";
    const hasty = `${late}; SET LOCAL synchronous_commit = off`;
    const commit = (client: pg.Client) => client.query("COMMIT");
    for (const begin of [late, hasty]) await server.value(`${begin}; COMMIT`);

    const { pid, attempt, notices } = await start({ name: "", prepare: (c) => c.query(late), commit, seen: "" });
    await server.value(`SELECT pg_cancel_backend(${pid})`);
    await waitFor("PostgreSQL to give up", () => notices.some((text) => text.includes("canceling wait")));
    await waitsForStandby(server, pid);
    const client = await server.connect();
    await client.query(hasty);
    assert.match((await new Attempt(commit(client)).failed()).message, /terminated/);
    assert.equal(attempt.outcome, "waiting");
    standby.thaw();
    await attempt.acknowledged();
  });

  it("leaves a commit that still waits for the lock of NOTIFY to be terminated and rolled back", async () => {
    const first = await start({ name: "", commit: (c) => c.query(`${insert("notifies")}; NOTIFY n`), seen: "" });
    const client = await server.connect();
    const pid = await backendPid(client);
    const attempt = new Attempt(client.query(`${insert("queued")}; NOTIFY n`));
    const waits = `SELECT wait_event IS NOT NULL AND state = 'active' FROM pg_stat_activity WHERE pid = ${pid}`;
    await waitFor("the second commit to wait", async () => (await server.value(waits)) === true);
    await server.value(`SELECT pg_terminate_backend(${pid})`);
    assert.equal((await attempt.failed()).code, "57P01");
    standby.thaw();
    await first.attempt.acknowledged();
    assert.equal(await server.value(row("queued")), false);
  });

  it("leaves a commit that the standby has flushed, and that waits only for its replay, to be terminated", async () => {
    const client = await server.connect({ options: "-c synchronous_commit=remote_apply" });
    const pid = await backendPid(client);
    await standby.value("SELECT pg_wal_replay_pause()");
    try {
      // Replay notices the pause only after a record.
      await server.value(insert("pause"));
      const attempt = new Attempt(client.query(insert("unapplied")));
      await waitsForStandby(server, pid);
      await server.value(insert("flushed later"));
      await server.value(`SELECT pg_terminate_backend(${pid})`);
      await attempt.failed();
      await waitFor("the end of its process", () => !processIsAlive(pid));
    } finally {
      await standby.value("SELECT pg_wal_replay_resume()");
    }
    await replicated(row("unapplied"));
  });

  it("does not begin for a COMMIT PREPARED that is rejected after a savepoint", async () => {
    const client = await server.connect();
    await client.query("BEGIN; SAVEPOINT s");
    await assert.rejects(client.query("COMMIT PREPARED 'none'"), { code: "25001" });
    await client.query("ROLLBACK TO s");
    await assert.rejects(client.query("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(5)"), { code: "57P01" });
  });

  it("also applies to a write that finds an unconfirmed row, even an unflushed one, and changes nothing", async () => {
    const again = "INSERT INTO t SELECT 'found' WHERE NOT EXISTS (SELECT FROM t WHERE way = 'found')";
    const clients = [await server.connect(), await server.connect()] as const;
    for (const client of clients) await client.query("CREATE TEMP TABLE mine (way text)");
    const hasty = await server.connect({
      options: "-c pg_replica.honor_synchronous_commit=on -c synchronous_commit=off",
    });
    const writer = Number(await server.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'"));
    const attempts: Attempt[] = [];
    await standby.freeze();
    await freeze(writer);
    try {
      await hasty.query(insert("found"));
      // The second one has a transaction id, and writes no WAL.
      for (const [at, statement] of [again, `INSERT INTO mine VALUES ('found'); ${again}`].entries()) {
        const client = clients[at] as pg.Client;
        const pid = await backendPid(client);
        attempts.push(new Attempt(client.query(statement)));
        await waitsForStandby(server, pid);
      }
    } finally {
      process.kill(writer, "SIGCONT");
    }
    standby.thaw();
    for (const attempt of attempts) await attempt.acknowledged();
    await replicated(row("found"));
    assert.equal(await standby.value("SELECT count(*)::int FROM t WHERE way = 'found'"), 1);
  });

  it("shows in the server's status, as the age of the oldest waiting commit", async () => {
    const age = () => server.oldestCommitWaitMs();
    assert.equal(await age(), undefined);
    const { attempt } = await start({ name: "", commit: (c) => c.query(insert("aged")), seen: "" });
    await waitFor("the commit to age", async () => ((await age()) ?? 0) > 200);
    standby.thaw();
    await attempt.acknowledged();
    assert.equal(await age(), undefined);
  });

  it("continues past every session timeout", async () => {
    const client = await server.connect();
    const pid = await backendPid(client);
    await client.query(`BEGIN; ${insert("timeouts")}`);
    await standby.freeze();
    // In one string: none of them must end the session before it commits.
    const attempt = new Attempt(
      client.query(
        `SELECT set_config(name, '1s', false) FROM pg_settings WHERE name IN ('statement_timeout', 'lock_timeout',
           'idle_in_transaction_session_timeout', 'idle_session_timeout', 'transaction_timeout', 'deadlock_timeout');
         COMMIT`,
      ),
    );
    await waitsForStandby(server, pid, "clock_timestamp() - query_start > '1500ms'");
    assert.equal(attempt.outcome, "waiting");
    standby.thaw();
    await attempt.acknowledged();
    await replicated(row("timeouts"));
  });

  it("does not apply to dropping temporary tables at session exit, where no signal could end it", async () => {
    const client = await server.connect();
    const pid = await backendPid(client);
    await client.query("CREATE TEMP TABLE own ()");
    await standby.freeze();
    await server.value(`SELECT pg_terminate_backend(${pid})`);
    await waitFor("the end of its process", () => !processIsAlive(pid));
    assert.equal(await server.value("SELECT count(*) FROM pg_class WHERE relname = 'own'"), "0");
  });

  it("ends a procedure that overran its statement_timeout only after its commit is confirmed", async () => {
    const client = await server.connect();
    const pid = await backendPid(client);
    await client.query("SET statement_timeout = '2s'");
    await standby.freeze();
    const attempt = new Attempt(client.query("CALL writes('procedure timeout')"));
    await waitsForStandby(server, pid, "clock_timestamp() - query_start > '2500ms'");
    assert.equal(attempt.outcome, "waiting");
    standby.thaw();
    // What it had committed stays, as with any error after a COMMIT in a procedure.
    assert.equal((await attempt.failed()).code, "57014");
    await replicated(row("procedure timeout"));
  });

  it("F7: ends without an acknowledgment on pg_terminate_backend: COMMIT in a procedure", async () => {
    const client = await server.connect();
    const pid = await backendPid(client);
    await standby.freeze();
    const attempt = new Attempt(client.query("CALL writes('procedure')"));
    await waitsForStandby(server, pid);
    await server.value(`SELECT pg_terminate_backend(${pid})`);
    await attempt.failed();
  });

  async function pipeline(name: string): Promise<RawClient> {
    const client = await RawClient.connect(server);
    await standby.freeze();
    client.send([insert(name), insert(name)]);
    await waitsForStandby(server, client.pid);
    return client;
  }

  it("F7: continues after a cancel: the implicit transaction of a pipeline", async () => {
    const client = await pipeline("pipeline_cancel");
    await cancelWhileWaiting(server, client.pid);
    assert.doesNotMatch(client.received, /Z/);
    standby.thaw();
    await client.waitForType("Z");
    assert.equal(client.received, "12C12CNZ");
    await replicated(row("pipeline_cancel"));
    client.end();
  });

  it("F7: ends without an acknowledgment on pg_terminate_backend: the implicit transaction of a pipeline", async () => {
    const client = await pipeline("pipeline_terminate");
    await server.value(`SELECT pg_terminate_backend(${client.pid})`);
    await client.waitForClose();
    // The statements are answered before the commit, as PostgreSQL does; what tells of the commit is Z.
    assert.doesNotMatch(client.received, /Z/);
  });
});

describe("waiting for a standby when the server stops", () => {
  let server: FakeAgentServer;
  let standby: Standby;
  afterEach(async () => {
    await standby.destroy();
    await server.destroy();
  });

  /** One of each kind of commit, all waiting at once. */
  async function waiting(): Promise<Record<string, Attempt>> {
    ({ server, standby } = await createPair());
    const ways = waysToCommit("end");
    const clients: pg.Client[] = [];
    for (const { prepare } of ways) {
      const client = await server.connect();
      await prepare?.(client);
      clients.push(client);
    }
    await standby.freeze();
    const attempts: Record<string, Attempt> = {};
    for (const [i, { name, commit }] of ways.entries()) {
      const client = clients[i] as pg.Client;
      const pid = await backendPid(client);
      attempts[name] = new Attempt(commit(client));
      await waitsForStandby(server, pid);
    }
    return attempts;
  }

  async function closedBy(signal: NodeJS.Signals, message: RegExp): Promise<void> {
    const attempts = await waiting();
    process.kill(server.postmasterPid(), signal);
    for (const [name, attempt] of Object.entries(attempts))
      assert.match((await attempt.failed()).message, message, name);
  }

  it("ends without an acknowledgment on a fast shutdown, for every kind of commit", () =>
    closedBy("SIGINT", /terminated|terminating/));

  /** Returns the PID of a backend that was terminated and still waits, and a session that depends on the lease. */
  async function terminated(): Promise<{ pid: number; reader: pg.Client }> {
    ({ server, standby } = await createPair());
    await server.value("CREATE ROLE app LOGIN; GRANT ALL ON t TO app");
    const [client, reader] = [await server.connect(), await server.connect({ user: "app" })];
    const pid = await backendPid(client);
    await standby.freeze();
    const attempt = new Attempt(client.query(insert("terminated")));
    await waitsForStandby(server, pid);
    await server.value(`SELECT pg_terminate_backend(${pid})`);
    await attempt.failed();
    return { pid, reader };
  }

  it("ends on a fast shutdown, although the backend was terminated before and the lock file is gone", async () => {
    const { pid } = await terminated();
    const postmaster = server.postmasterPid();
    rmSync(join(server.pgdata, "postmaster.pid"));
    process.kill(postmaster, "SIGINT");
    await waitFor("the end of its process", () => !processIsAlive(pid));
    standby.thaw();
    await waitFor("the end of the server", () => !processIsAlive(postmaster));
  });

  it("can be ended during a smart shutdown, and the remaining sessions do not see the commit", async () => {
    const { pid, reader } = await terminated();
    const operator = await server.connect();
    const readerPid = await backendPid(reader);
    process.kill(server.postmasterPid(), "SIGTERM");
    await server.waitForLog(/received smart shutdown request/);
    await waitFor("the end of its process", async () => {
      await operator.query("SELECT pg_terminate_backend($1)", [pid]);
      return !processIsAlive(pid);
    });
    const reading = new Attempt(reader.query(row("terminated")));
    const waits = "SELECT FROM pg_stat_activity WHERE pid = $1 AND wait_event = 'SyncRep'";
    await waitFor("the read to wait", async () => (await operator.query(waits, [readerPid])).rowCount === 1);
    standby.thaw();
    await reading.acknowledged();
  });

  it("ends without an acknowledgment on an immediate shutdown, for every kind of commit", () =>
    closedBy("SIGQUIT", /./));

  it("ends without an acknowledgment when the postmaster is killed, for every kind of commit", () =>
    closedBy("SIGKILL", /./));
});
