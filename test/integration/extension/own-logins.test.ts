// pg_replica's own logins run no users' code and wait for no standby or free connection. Other logins are unaffected.
// @postgres 13 18 19
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import type pg from "pg";
import { loginEnvironment } from "../../../src/features/backups/tasks/node.js";
import { PoolerRoles } from "../../../src/features/proxy/adapters/roles.js";
import type { Statements } from "../../../src/postgres/access/types.js";
import { withConnection } from "../../../src/postgres/client/connection.js";
import { withParameters } from "../../../src/postgres/client/conninfo.js";
import { checkPeerLogin } from "../../../src/postgres/client/peer-login.js";
import { replicationRoleSql } from "../../../src/postgres/client/replication-role.js";
import { scramVerifier } from "../../../src/postgres/client/scram.js";
import { major } from "../../harness/installation.js";
import { needsPostgres } from "../../harness/versions.js";
import { waitFor } from "../../harness/wait.js";
import type { FakeAgentServer } from "./server.js";
import { Attempt, backendPid, createPair, freeze, quorum, type Standby, waitsForStandby } from "./standby.js";

const lookupRole = "pgreplica_pooler_1";
const lookalikeRole = "pgreplica_pooler_2";

let server: FakeAgentServer;
let standby: Standby;
/** Looked up early, because the trigger will refuse logins to the standby. */
let receiver: number;
before(async () => {
  ({ server, standby } = await createPair(
    { ...quorum, synchronous_commit: "remote_apply" },
    { "pg_replica.replication_user": "replicator" },
  ));
  receiver = Number(await standby.value("SELECT pid FROM pg_stat_wal_receiver"));
  const roles = replicationRoleSql({ name: "replicator", password: null, major });
  await server.query([...roles, "CREATE ROLE app LOGIN REPLICATION", `CREATE ROLE ${lookalikeRole} LOGIN`].join(";"));
  const client = await server.connect();
  const sql = { query: async (text: string, values: unknown[]) => (await client.query(text, values)).rows };
  const role = { name: lookupRole, clusterId: "cluster", verifier: scramVerifier("secret"), users: ["app"] };
  await new PoolerRoles(sql as Statements).admit(role);
  await server.value("CREATE DATABASE app");
});
after(async () => {
  await standby?.destroy();
  await server?.destroy();
});

type Login = readonly [user: string, name: string];

const backupNode = { server: { versionNum: major * 10_000 }, dsn: "user=postgres" };
const ours: readonly Login[] = [
  ["postgres", "pg_replica"],
  ["postgres", loginEnvironment(backupNode as Parameters<typeof loginEnvironment>[0]).PGAPPNAME ?? ""],
  ["replicator", "pg_replica rewind"],
  ["replicator", "pg_replica_2"],
  [lookupRole, ""],
];
const theirs: readonly Login[] = [
  ["postgres", "psql"],
  ["postgres", "pg_replication monitor"],
  ["replicator", "psql"],
  ["app", "pg_replica rewind"],
  [lookalikeRole, "pg_replica"],
];

async function logIn([user, application_name]: Login, database = "postgres"): Promise<void> {
  await (await server.connect({ user, application_name, database })).end();
}

async function withoutStandby(work: () => Promise<void>): Promise<void> {
  await freeze(receiver);
  try {
    await work();
  } finally {
    process.kill(receiver, "SIGCONT");
  }
}

for (const setting of ["session_preload_libraries", "local_preload_libraries"]) {
  it(`only other logins load a database's ${setting}`, async () => {
    await server.value(`ALTER DATABASE app SET ${setting} = missing`);
    for (const login of ours) await logIn(login, "app");
    for (const login of theirs) await assert.rejects(logIn(login, "app"), { code: "58P01" }, String(login));
    await server.value(`ALTER DATABASE app RESET ${setting}`);
  });
}

it("only our sessions may turn off synchronous_commit in quorum mode, as pg_rewind 13 does", async () => {
  const statements = "SET synchronous_commit = off; CREATE TEMPORARY TABLE chunks (path text)";
  const other = await server.connect({ user: "app", application_name: "pg_replica rewind" });
  const unasked = await server.connect({ application_name: "pg_replica add", options: "-c synchronous_commit=off" });
  const pids = [await backendPid(other), await backendPid(unasked)];
  const attempts: Attempt[] = [];
  await withoutStandby(async () => {
    const options = { application_name: "pg_replica rewind", query_timeout: 30_000 };
    await withConnection(withParameters(server.dsn, { user: "replicator" }), options, (one) => one.query(statements));
    attempts.push(new Attempt(other.query(statements)), new Attempt(unasked.query("INSERT INTO t VALUES ('add')")));
    for (const pid of pids) await waitsForStandby(server, pid);
  });
  for (const attempt of attempts) await attempt.acknowledged();
});

describe("a server without a free connection", () => {
  const clients: pg.Client[] = [];
  const tooMany = { code: "53300" };
  const ask = ([user, application_name]: Login) =>
    withConnection(withParameters(server.dsn, { user }), { application_name }, async (client) => {
      // A WAL sender would refuse a parameter.
      return (await client.query("SELECT $1::int AS answer", [1])).rows;
    });
  /** Sessions of earlier tests may still be ending, so this counts the free connections at the end. */
  async function fill(user: string, leftFree: number): Promise<void> {
    const freeSql = `SELECT current_setting('max_connections')::int - count(*)::int AS free
      FROM pg_stat_activity WHERE backend_type = 'client backend'`;
    await waitFor(`all but ${leftFree} connections to be taken`, async () => {
      await assert.rejects(async () => {
        for (;;) clients.push(await server.connect({ user }));
      }, tooMany);
      return (await clients[0]?.query(freeSql))?.rows[0].free === leftFree;
    });
  }
  before(async () => {
    clients.push(await server.connect());
  });
  after(() => Promise.all(clients.map((client) => client.end())));

  it("admits a member, and leaves the reserved connections to superusers", async () => {
    await fill("app", 3);
    const dsn = withParameters(server.dsn, { user: "replicator" });
    await withConnection(dsn, { application_name: "pg_replica rewind" }, () => fill("postgres", 0));
  });

  it("admits a member after superusers have taken the reserved connections", async () => {
    for (const user of ["replicator", "postgres"]) {
      assert.deepEqual(await ask([user, "pg_replica prepare"]), [{ answer: 1 }]);
      assert.deepEqual(await checkPeerLogin(withParameters(server.dsn, { user })), []);
    }
  });

  it("refuses another role that gives a member's name, and our logins that no standby needs", async () => {
    await assert.rejects(ask(["app", "pg_replica rewind"]), tooMany);
    await assert.rejects(ask(["postgres", "pg_replica backup"]), tooMany);
  });

  it("leaves other replication connections to a database as they are", async () => {
    const sender = await server.walsender("replicator", "pg_replica agent", "database");
    assert.equal((await sender.query("IDENTIFY_SYSTEM")).rows.length, 1);
    await sender.end();
  });
});

describe("a login trigger that writes", () => {
  const needsTriggers = needsPostgres(17);
  const noted = async () => Number(await server.value("SELECT count(*) FROM t WHERE way = 'login'"));
  before(async () => {
    if (needsTriggers.skip) return;
    await server.query(`
      CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
        AS $$ BEGIN INSERT INTO public.t VALUES (tg_event); END $$;
      CREATE EVENT TRIGGER note ON login EXECUTE FUNCTION note();
      ALTER EVENT TRIGGER note ENABLE ALWAYS;
      ALTER ROLE replicator SET event_triggers = on`);
  });

  it("fires for other logins, whatever name an ordinary role gives", needsTriggers, async () => {
    const first = await noted();
    for (const login of theirs) await logIn(login);
    // Counting takes a login too.
    assert.equal(await noted(), first + theirs.length + 1);
  });

  it("does not fire for our logins, which succeed without a standby", needsTriggers, async () => {
    const first = await noted();
    await withoutStandby(async () => {
      for (const login of ours) await logIn(login);
      assert.deepEqual(await checkPeerLogin(withParameters(server.dsn, { user: "replicator" })), []);
    });
    assert.equal(await noted(), first + 1);
  });

  it("is skipped by a superuser's login to a server without the extension", needsTriggers, async () => {
    const logInTo = (user: string) =>
      withConnection(withParameters(standby.dsn, { user }), { plainMajor: major }, async () => undefined);
    await logInTo("postgres");
    // Another role may not skip it, and it cannot write on a standby.
    await assert.rejects(logInTo("app"), /read-only transaction/);
  });

  it("leaves the cleanup after its removal to another login", needsTriggers, async () => {
    const client = await server.connect({ application_name: "pg_replica test" });
    const isFlagged = async () =>
      (await client.query("SELECT FROM pg_database WHERE datname = 'postgres' AND dathasloginevt")).rowCount === 1;
    await client.query("DROP EVENT TRIGGER note");
    await withoutStandby(async () => {
      for (const login of ours) await logIn(login);
    });
    assert.equal(await isFlagged(), true);
    await logIn(["app", "psql"]);
    assert.equal(await isFlagged(), false);
  });
});
