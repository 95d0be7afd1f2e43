// Only a superuser's exemption lets a commit skip the standbys in quorum mode.
import assert from "node:assert/strict";
import { after, afterEach, before, describe, it } from "node:test";
import type pg from "pg";
import { waitFor } from "../../harness/wait.js";
import { FaultPoints, withFaultPoints } from "./fault-points.js";
import type { FakeAgentServer } from "./server.js";
import {
  Attempt,
  backendPid,
  cancelWhileWaiting,
  createPair,
  freeze,
  insert,
  markerSession,
  quorum,
  reconfigure,
  row,
  type Standby,
  waitsForStandby,
} from "./standby.js";

/** With this setting, only pg_replica.required_standbys puts quorum mode in force. */
const asynchronous = { "pg_replica.synchronous": "async" };

async function showLevel(client: pg.Client): Promise<string> {
  const { rows } = await client.query<{ synchronous_commit: string }>("SHOW synchronous_commit");
  return rows[0]?.synchronous_commit ?? "";
}

describe("synchronous_commit in quorum mode", () => {
  let server: FakeAgentServer;
  let standby: Standby;
  before(async () => {
    ({ server, standby } = await createPair(quorum, { wal_level: "logical" }));
    await server.value("CREATE ROLE careless SUPERUSER LOGIN");
    await server.value("ALTER ROLE careless SET synchronous_commit = off");
    await server.value("CREATE DATABASE hasty");
    await server.value("ALTER DATABASE hasty SET synchronous_commit = local");
    await server.value(
      "CREATE FUNCTION lowers() RETURNS void LANGUAGE sql AS $$ SELECT set_config('synchronous_commit', 'off', true) $$",
    );
    const hasty = await server.connect({ database: "hasty" });
    await hasty.query("CREATE TABLE t (way text)");
  });
  afterEach(() => standby.thaw());
  after(async () => {
    await standby.destroy();
    await server.destroy();
  });

  interface Lowered {
    readonly name: string;
    readonly level: string;
    readonly connect: () => Promise<pg.Client>;
    readonly prepare?: string;
    readonly commit: string;
    readonly cleanup?: string;
  }

  const plain = () => server.connect();
  const set = (level: string): Lowered => ({
    name: `SET synchronous_commit = ${level}`,
    level,
    connect: plain,
    prepare: `SET synchronous_commit = ${level}`,
    commit: insert(level),
  });

  const withOptions = () => server.connect({ options: "-c synchronous_commit=off" });

  const off = "SET synchronous_commit = off";
  const ways: readonly Lowered[] = [
    set("off"),
    set("local"),
    set("remote_write"),
    {
      name: "SET LOCAL",
      level: "on",
      connect: plain,
      prepare: `BEGIN; SET LOCAL synchronous_commit = off; ${insert("set local")}`,
      commit: "COMMIT",
    },
    {
      name: "SET inside the transaction",
      level: "off",
      connect: plain,
      prepare: `BEGIN; ${off}; ${insert("inner set")}`,
      commit: "COMMIT",
    },
    {
      name: "set_config() in a function",
      level: "on",
      connect: plain,
      commit: `WITH x AS (${insert("function")} RETURNING way) SELECT lowers() FROM x`,
    },
    { name: "ALTER ROLE", level: "off", connect: () => server.connect({ user: "careless" }), commit: insert("role") },
    {
      name: "ALTER DATABASE",
      level: "local",
      connect: () => server.connect({ database: "hasty" }),
      commit: insert("database"),
    },
    { name: "a connection option", level: "off", connect: withOptions, commit: insert("option") },
    {
      name: "COMMIT in a procedure",
      level: "off",
      connect: plain,
      prepare: off,
      commit: "CALL writes('procedure')",
    },
    {
      name: "PREPARE TRANSACTION",
      level: "off",
      connect: plain,
      prepare: `${off}; BEGIN; ${insert("prepare")}`,
      commit: "PREPARE TRANSACTION 'prepare'",
      cleanup: "ROLLBACK PREPARED 'prepare'",
    },
    {
      name: "COMMIT PREPARED",
      level: "off",
      connect: plain,
      prepare: `${off}; BEGIN; ${insert("2pc")}; PREPARE TRANSACTION '2pc'`,
      commit: "COMMIT PREPARED '2pc'",
    },
    {
      name: "ROLLBACK PREPARED",
      level: "off",
      connect: plain,
      prepare: `${off}; BEGIN; ${insert("rollback")}; PREPARE TRANSACTION 'rollback'`,
      commit: "ROLLBACK PREPARED 'rollback'",
    },
  ];

  async function waits(way: Lowered): Promise<void> {
    const client = await way.connect();
    try {
      const pid = await backendPid(client);
      if (way.prepare !== undefined) await client.query(way.prepare);
      await standby.freeze();
      const attempt = new Attempt(client.query(way.commit));
      await waitsForStandby(server, pid);
      standby.thaw();
      await attempt.acknowledged();
      assert.equal(await showLevel(client), way.level, "the session keeps its own setting");
      if (way.cleanup !== undefined) await client.query(way.cleanup);
    } finally {
      standby.thaw();
      await client.end();
    }
  }

  for (const way of ways) it(`F6: waits despite a lower level: ${way.name}`, () => waits(way));

  it("F6: waits despite a lower level: ALTER SYSTEM", async () => {
    await server.value("ALTER SYSTEM SET synchronous_commit = off");
    await server.value("SELECT pg_reload_conf()");
    await waitFor("the reload", async () => (await server.value("SHOW synchronous_commit")) === "off");
    await waits({ name: "", level: "off", connect: plain, commit: insert("system") });
    await server.value("ALTER SYSTEM RESET synchronous_commit");
    await server.value("SELECT pg_reload_conf()");
    await waitFor("the reload", async () => (await server.value("SHOW synchronous_commit")) === "on");
  });

  it("reports the override once per session, to the client and in the log", async () => {
    const client = await server.connect();
    const hints: string[] = [];
    client.on("notice", ({ hint = "" }) => hints.push(hint));
    await client.query("SET application_name = 'remote writer'");
    await client.query("SET synchronous_commit = remote_write");
    const lines = () => server.log().match(/synchronous_commit = remote_write is treated as "on"/g)?.length ?? 0;
    const before = lines();
    await client.query(insert("once"));
    await client.query(insert("twice"));
    assert.equal(lines(), before + 1);
    assert.equal(hints.length, 1);
    assert.match(hints[0] ?? "", /pg_replica.honor_synchronous_commit/);
  });

  it("gives an exempt role PostgreSQL's meaning of each level, and weakens no other commit", async () => {
    // The real agent would have created the state directory.
    server.write("pg_replica/agent", "");
    await server.value(`CREATE ROLE batch LOGIN; CREATE ROLE web LOGIN; GRANT ALL ON t TO batch, web;
      ALTER ROLE batch SET pg_replica.honor_synchronous_commit = on`);
    const [batch, web] = [await server.connect({ user: "batch" }), await server.connect({ user: "web" })];
    const notices: unknown[] = [];
    batch.on("notice", (notice) => notices.push(notice));
    for (const [client, level] of [
      [batch, "remote_write"],
      [batch, "on"],
      [web, "off"],
    ] as const) {
      const pid = await backendPid(client);
      await standby.freeze();
      for (const low of ["off", "local"])
        await batch.query(`SET synchronous_commit = ${low}; ${insert(`batch ${level}`)}`);
      const attempt = new Attempt(client.query(`SET synchronous_commit = ${level}; ${insert("waits")}`));
      await waitsForStandby(server, pid);
      standby.thaw();
      await attempt.acknowledged();
    }
    assert.deepEqual(notices, []);
    assert.match(server.read("pg_replica/relaxed-commits"), /^1\.1 /);
  });

  it("lets only a superuser exempt anyone, and not the whole server", async () => {
    const exempt = "SET pg_replica.honor_synchronous_commit = on";
    await server.value("CREATE ROLE eager LOGIN");
    const eager = await server.connect({ user: "eager" });
    await assert.rejects(eager.query(exempt), { code: "42501" });
    await assert.rejects(eager.query(`ALTER ROLE eager ${exempt}`), { code: "42501" });
    await assert.rejects(server.value(`ALTER SYSTEM ${exempt}`), /cannot be changed/);
    const from = server.log().length;
    server.configure({ "pg_replica.honor_synchronous_commit": "on" });
    await server.value("SELECT pg_reload_conf()");
    await server.waitForLog(/cannot be turned on for the whole server/, from);
    assert.equal(await server.value("SHOW pg_replica.honor_synchronous_commit"), "off");
    server.configure({ "pg_replica.honor_synchronous_commit": "off" });
  });

  it("keeps the stronger remote_apply", async () => {
    const client = await server.connect();
    await client.query("SET synchronous_commit = remote_apply");
    await client.query(insert("applied"));
    assert.equal(await standby.value(row("applied")), true);
  });

  it("does not delay transactions that change nothing on a standby", async () => {
    const client = await server.connect();
    await client.query("CREATE TEMP TABLE mine (a int); CREATE UNLOGGED TABLE unlogged (a int)");
    await standby.freeze();
    await client.query("SELECT count(*) FROM t");
    await client.query("INSERT INTO mine VALUES (1)");
    await client.query("INSERT INTO unlogged VALUES (1)");
    await client.query("NOTIFY channel");
    await client.query(`BEGIN; ${insert("never")}; ROLLBACK`);
  });

  it("exempts the agent's sessions, so that they work without a standby", async () => {
    const client = await markerSession(server);
    await client.query("SET synchronous_commit = local");
    await standby.freeze();
    await client.query(insert("agent"));
    await client.query(`BEGIN; ${insert("agent")}; PREPARE TRANSACTION 'agent'`);
    await client.query("COMMIT PREPARED 'agent'");
  });
});

describe("synchronous_standby_names in quorum mode", () => {
  let server: FakeAgentServer;
  let standby: Standby;
  before(async () => {
    ({ server, standby } = await createPair(quorum, { ...asynchronous, ...withFaultPoints() }));
  });
  afterEach(async () => {
    standby.thaw();
    await reconfigure(server, quorum);
  });
  after(async () => {
    await standby.destroy();
    await server.destroy();
  });

  for (const statement of [
    "ALTER SYSTEM SET synchronous_standby_names = ''",
    "ALTER SYSTEM SET Synchronous_Standby_Names = 'ANY 1 (other)'",
    "ALTER SYSTEM RESET synchronous_standby_names",
    "ALTER SYSTEM SET pg_replica.required_standbys = 0",
    "ALTER SYSTEM RESET ALL",
  ]) {
    it(`can be changed only by the agent: ${statement}`, async () => {
      const client = await server.connect();
      await assert.rejects(client.query(statement), { code: "55P02" });
      const agent = await markerSession(server);
      await agent.query("BEGIN; ROLLBACK");
      if (!statement.endsWith("ALL")) await agent.query(statement);
      await agent.query("ALTER SYSTEM RESET synchronous_standby_names");
      await agent.query("ALTER SYSTEM RESET pg_replica.required_standbys");
    });
  }

  const statements: Record<string, { readonly prepare?: string; readonly commit: string; readonly seen: string }> = {
    COMMIT: { commit: insert("emptied"), seen: row("emptied") },
    "PREPARE TRANSACTION": {
      prepare: `BEGIN; ${insert("prepared")}`,
      commit: "PREPARE TRANSACTION 'emptied'",
      seen: "SELECT count(*) = 1 FROM pg_prepared_xacts WHERE gid = 'emptied'",
    },
    "COMMIT PREPARED": {
      prepare: `BEGIN; ${insert("emptied 2pc")}; PREPARE TRANSACTION '2pc'`,
      commit: "COMMIT PREPARED '2pc'",
      seen: row("emptied 2pc"),
    },
    "ROLLBACK PREPARED": {
      prepare: `BEGIN; ${insert("rolled back")}; PREPARE TRANSACTION 'back'`,
      commit: "ROLLBACK PREPARED 'back'",
      seen: "SELECT count(*) = 0 FROM pg_prepared_xacts WHERE gid = 'back'",
    },
  };
  for (const [name, { prepare, commit, seen }] of Object.entries(statements)) {
    it(`F4: does not acknowledge a waiting commit if it is emptied manually: ${name}`, async () => {
      const client = await server.connect();
      const notices: string[] = [];
      client.on("notice", (notice) => notices.push(notice.message ?? ""));
      const pid = await backendPid(client);
      if (prepare !== undefined) await client.query(prepare);
      await standby.freeze();
      const attempt = new Attempt(client.query(commit));
      await waitsForStandby(server, pid);
      await reconfigure(server, { synchronous_standby_names: "" });
      assert.match((await attempt.failed()).message, /terminated/);
      assert.deepEqual(notices, ["pg_replica: the commit is not confirmed by the standbys and is not acknowledged"]);
      assert.equal(await server.value(seen), true, "committed locally: its outcome is unknown to the client");
    });
  }

  for (const [what, settings] of Object.entries({
    empty: { synchronous_standby_names: "" },
    "shorter than required_standbys": { "pg_replica.required_standbys": "2" },
    // -1 is what it is when no file names it.
    "removed from the files along with required_standbys": {
      "pg_replica.required_standbys": "-1",
      synchronous_standby_names: "",
    },
  })) {
    it(`refuses commits when it is ${what}`, async () => {
      const client = await server.connect();
      await client.query(`BEGIN; ${insert("2pc weak")}; PREPARE TRANSACTION 'weak'`);
      await reconfigure(server, settings);
      const refused = { code: "55000", hint: /synchronous_standby_names/ };
      await assert.rejects(client.query(insert("weak")), refused);
      await client.query(`BEGIN; ${insert("weak")}`);
      await assert.rejects(client.query("PREPARE TRANSACTION 'weaker'"), refused);
      await assert.rejects(client.query("COMMIT PREPARED 'weak'"), refused);
      await reconfigure(server, quorum);
      await client.query("ROLLBACK PREPARED 'weak'");
      assert.equal(await server.value(row("weak")), false);
      // The settings of the session, and its cancels, are as before.
      await assert.rejects(client.query("SET statement_timeout = '50ms'; SELECT pg_sleep(600)"), { code: "57014" });
    });
  }

  it("acknowledges a waiting commit when the agent ends quorum mode together with the list", async () => {
    const client = await server.connect();
    const pid = await backendPid(client);
    await standby.freeze();
    const attempt = new Attempt(client.query(insert("released")));
    await waitsForStandby(server, pid);
    const agent = await markerSession(server);
    await agent.query("ALTER SYSTEM SET pg_replica.required_standbys = 0");
    await agent.query("ALTER SYSTEM SET synchronous_standby_names = ''");
    assert.equal(attempt.outcome, "waiting");
    await agent.query("SELECT pg_reload_conf()");
    await attempt.acknowledged();
    await agent.query("ALTER SYSTEM RESET synchronous_standby_names");
    await agent.query("ALTER SYSTEM RESET pg_replica.required_standbys");
  });

  for (const [what, required] of Object.entries({ "asynchronous mode": "0", "a new cluster": "-1" })) {
    it(`applies to a statement that began before it was set, in ${what}`, async () => {
      await reconfigure(server, { "pg_replica.required_standbys": "0", synchronous_standby_names: "" });
      await server.value("CHECKPOINT");
      await reconfigure(server, { "pg_replica.required_standbys": required });
      const gate = await server.connect();
      await gate.query("SELECT pg_advisory_lock(1)");
      const early = await server.connect();
      const pid = await backendPid(early);
      await early.query("SET synchronous_commit = off");
      const attempt = new Attempt(early.query("INSERT INTO t SELECT 'early' FROM pg_advisory_xact_lock(1)"));
      await waitFor("the statement to wait for the lock", async () => {
        return (await server.value(`SELECT wait_event FROM pg_stat_activity WHERE pid = ${pid}`)) === "advisory";
      });
      await reconfigure(server, quorum);
      // The running statement learns of the promise from the checkpointer, which reloads before its next checkpoint.
      await server.value("CHECKPOINT");
      // Waits once the checkpointer has read the list, and is closed before that.
      await waitFor("commits to wait for the standby", async () => {
        const probe = new Attempt((await server.connect()).query(insert("probe")));
        await probe.ended;
        return probe.outcome === "acknowledged";
      });
      await standby.freeze();
      await gate.query("SELECT pg_advisory_unlock(1)");
      await waitsForStandby(server, pid);
      await cancelWhileWaiting(server, pid);
      assert.equal(attempt.outcome, "waiting");
      standby.thaw();
      await attempt.acknowledged();
    });
  }

  it("applies to a commit that was in progress when it was set", async () => {
    await reconfigure(server, { "pg_replica.required_standbys": "0", synchronous_standby_names: "" });
    // Commits learn of each change from the checkpointer, which reloads before its next checkpoint.
    await server.value("CHECKPOINT");
    const points = new FaultPoints(server, await server.connect());
    const early = await server.connect();
    const pid = await backendPid(early);
    await early.query("SET synchronous_commit = off");
    points.arm("after_check", pid);
    const attempt = new Attempt(early.query(insert("under way")));
    assert(await points.reached("after_check", pid, attempt.ended));
    await reconfigure(server, quorum);
    await server.value("CHECKPOINT");
    await standby.freeze();
    points.release("after_check", pid);
    await attempt.ended;
    assert.notEqual(attempt.outcome, "acknowledged");
  });

  it("is enforced with pg_replica.synchronous = quorum even if required_standbys is 0", async () => {
    await reconfigure(server, { "pg_replica.required_standbys": "0", "pg_replica.synchronous": "quorum" });
    const client = await server.connect();
    const pid = await backendPid(client);
    await client.query("SET synchronous_commit = off");
    await assert.rejects(client.query("ALTER SYSTEM SET synchronous_standby_names = ''"), { code: "55P02" });
    await standby.freeze();
    const attempt = new Attempt(client.query(insert("wanted")));
    await waitsForStandby(server, pid);
    await cancelWhileWaiting(server, pid);
    assert.equal(attempt.outcome, "waiting");
    standby.thaw();
    await attempt.acknowledged();
    await reconfigure(server, { "pg_replica.synchronous": "async" });
  });

  it("applies from the session's reload even if the checkpointer hangs", async () => {
    await reconfigure(server, { "pg_replica.required_standbys": "0", synchronous_standby_names: "" });
    const flag = new Attempt((await server.connect()).query(insert("asynchronous")));
    await flag.acknowledged();
    const checkpointer = Number(
      await server.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"),
    );
    await standby.freeze();
    await freeze(checkpointer);
    try {
      await reconfigure(server, quorum);
      const attempt = new Attempt((await server.connect()).query(insert("unconfirmed")));
      assert.match((await attempt.failed()).message, /terminated/);
    } finally {
      process.kill(checkpointer, "SIGCONT");
    }
  });

  it("fails no commit if the checkpointer reloads slightly after the session", async () => {
    await reconfigure(server, { "pg_replica.required_standbys": "0", synchronous_standby_names: "" });
    const flag = new Attempt((await server.connect()).query(insert("before the promise")));
    await flag.acknowledged();
    const checkpointer = Number(
      await server.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"),
    );
    const client = await server.connect();
    await standby.freeze();
    await freeze(checkpointer);
    let attempt: Attempt;
    try {
      await reconfigure(server, quorum);
      attempt = new Attempt(client.query(insert("early")));
      // It waits for what the frozen checkpointer has to begin.
      await waitFor("the local commit", async () => (await server.value(row("early"))) === true);
    } finally {
      process.kill(checkpointer, "SIGCONT");
    }
    standby.thaw();
    await attempt.acknowledged();
  });
});

describe("asynchronous mode with the administrator's own synchronous_standby_names", () => {
  let server: FakeAgentServer;
  let standby: Standby;
  before(async () => {
    ({ server, standby } = await createPair({ ...quorum, "pg_replica.required_standbys": "0" }, asynchronous));
  });
  afterEach(() => standby.thaw());
  after(async () => {
    await standby.destroy();
    await server.destroy();
  });

  it("behaves as in PostgreSQL: a cancel ends the wait with a warning and success", async () => {
    const client = await server.connect();
    const notices: string[] = [];
    client.on("notice", (notice) => notices.push(notice.message ?? ""));
    const pid = await backendPid(client);
    await standby.freeze();
    const attempt = new Attempt(client.query(insert("cancelled")));
    await waitsForStandby(server, pid);
    await server.value(`SELECT pg_cancel_backend(${pid})`);
    await attempt.acknowledged();
    assert.deepEqual(notices, ["canceling wait for synchronous replication due to user request"]);
  });

  it("behaves as in PostgreSQL: synchronous_commit = local does not wait", async () => {
    const client = await server.connect();
    await client.query("SET synchronous_commit = local");
    await standby.freeze();
    await client.query(insert("local"));
  });

  it("behaves as in PostgreSQL: a superuser empties the list, and a waiting commit is acknowledged", async () => {
    const client = await server.connect();
    const pid = await backendPid(client);
    await standby.freeze();
    const attempt = new Attempt(client.query(insert("emptied")));
    await waitsForStandby(server, pid);
    await server.value("ALTER SYSTEM SET synchronous_standby_names = ''");
    await server.value("SELECT pg_reload_conf()");
    await attempt.acknowledged();
  });
});
