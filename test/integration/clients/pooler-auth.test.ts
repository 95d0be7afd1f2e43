// Authentication through a generated PgBouncer, and the privileges of its lookup role.

import "../../support/features.js";
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { Socket } from "node:net";
import { after } from "node:test";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import type { Diagnosis } from "../../../src/control/diagnosis/diagnosis.js";
import { poolerPaths } from "../../../src/features/proxy/cli/directory/files.js";
import { TestPooler } from "../../clients/pooler.js";
import { account } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { isServerError } from "../../support/expected-errors.js";

let pooler: TestPooler;
after(() => pooler?.stop());
const { scenario } = useCluster({ names: ["a", "b"], failoverTimeoutMs: 10_000 });
const odd = `O'Brien "$1" \\`;

const sql = (text: string) => ask(pooler.cluster, "a", text);
const read = (file: keyof ReturnType<typeof poolerPaths>) => readFileSync(poolerPaths(pooler.directory)[file], "utf8");
const direct = (cluster: DemoCluster) => serverConfig(cluster, cluster.node("a"));

/** False only if the server or the pooler has refused the login. Any other failure is thrown. */
async function getsIn(config: pg.ClientConfig, user: string, password: string, database = "postgres") {
  try {
    await withClient({ ...config, user, password, database }, (client) => client.query("SELECT"));
    return true;
  } catch (error) {
    if (isServerError(error)) return false;
    throw error;
  }
}

async function session(config: pg.ClientConfig): Promise<pg.Client> {
  const client = new pg.Client(config).on("error", () => {});
  await client.connect();
  return client;
}

/** The controller replaces the server connections after a rule has taken access away. */
async function untilPoolerReloads(change: () => Promise<unknown>): Promise<void> {
  const before = pooler.log.length;
  await change();
  await waitFor("the pooler to reload", () => pooler.log.includes('serving node "a"', before), 30_000);
}

const generate = (...users: string[]) => generateWith("--user", pooler.cluster.user, ...users);

/** On the standby, which has to ask the primary. */
async function generateWith(...options: string[]) {
  const flags = ["--directory", pooler.directory, "--no-start", ...options];
  const ran = await pgReplica(pooler.cluster, "b", "proxy", "setup", ...flags);
  assert.equal(ran.code, 0, ran.err);
  return ran;
}

function lookupLogin(): { user: string; password: string } {
  const [, user = "", password = ""] = /^"(\w+)" "(\w+)"\n$/.exec(read("users")) ?? assert.fail(read("users"));
  return { user, password };
}

async function lookUp(client: pg.Client, role: string): Promise<string | undefined> {
  return (await client.query(/^auth_query = (.*)/m.exec(read("config"))?.[1] ?? "", [role])).rows[0]?.secret;
}

scenario("after each change to a role, the pooler admits the logins that PostgreSQL admits", async (cluster) => {
  await ask(cluster, "a", "CREATE ROLE app LOGIN PASSWORD 'one'; CREATE ROLE unlisted LOGIN PASSWORD 'one'");
  pooler = await TestPooler.start(cluster, "--user", "app");
  for (const [change, valid] of [
    ["SELECT", "one"],
    ["ALTER ROLE app PASSWORD 'two'", "two"],
    ["ALTER ROLE app NOLOGIN", null],
    ["ALTER ROLE app LOGIN VALID UNTIL '2001-01-01'", null],
    ["ALTER ROLE app VALID UNTIL 'infinity' PASSWORD NULL", null],
    ["DROP ROLE app", null],
    ["CREATE ROLE app LOGIN PASSWORD 'one'", "one"],
  ] as const) {
    await sql(change);
    // PgBouncer takes a null secret for the password "md5".
    for (const password of ["one", "two", "md5"]) {
      const results = [await getsIn(direct(cluster), "app", password), await getsIn(pooler.config, "app", password)];
      assert.deepEqual(results, [password === valid, password === valid], `${change}: ${password}`);
    }
  }
  assert.equal(await getsIn(pooler.config, "unlisted", "one"), false);
});

scenario("a new database works, and a client of a missing one gets an error until it is created", async () => {
  await sql("CREATE DATABASE fresh TEMPLATE template0");
  assert(await getsIn(pooler.config, "app", "one", "fresh"));
  const idle = await session(pooler.config);
  await assert.rejects(session({ ...pooler.config, database: 'mis"sing' }), /query_wait_timeout|does not exist/);
  await sql('CREATE DATABASE "mis""sing" TEMPLATE template0');
  // PgBouncer rejects a pool's clients until its next login has succeeded.
  await waitFor("a login", () => getsIn(pooler.config, "app", "one", 'mis"sing'), 30_000);
  await idle.query("SELECT");
  await idle.end();
});

scenario("doctor names a proxy that polls without TLS, in a note and not as a finding", async (cluster) => {
  assert.match((await pgReplica(cluster, "a", "doctor")).out, /Note: Proxy \S+ follows the cluster over plain HTTP/);
  assert.doesNotMatch(await poolerFindings(), /HTTP/);
});

/** The findings of the check "pooler". */
async function poolerFindings(): Promise<string> {
  const { findings } = JSON.parse((await pgReplica(pooler.cluster, "b", "doctor", "--format", "json")).out);
  return (findings as Diagnosis[])
    .flatMap(({ check, level, problem }) => (check === "pooler" ? `${level}: ${problem}` : []))
    .join("\n");
}

scenario("doctor and a switchover's checks find the logins that only a new connection would fail", async (cluster) => {
  const client = await session({ ...pooler.config, user: "app", password: "one" });
  await client.query("SELECT");
  const dryRun = (...flags: string[]) => pgReplica(cluster, "a", "switchover", "--dry-run", ...flags);
  const expectRefusal = async (cause: RegExp) => {
    assert.match(await poolerFindings(), new RegExp(`^error: proxy \\S+ ${cause.source}`, "m"));
    const refused = await dryRun();
    assert.equal(refused.code, 2);
    assert.match(refused.err, cause);
    assert.equal((await dryRun("--force")).code, 0);
  };

  // Both nodes get the rule, so that the check for drift finds nothing.
  const hba = (node: string) => `${cluster.node(node).pgdata}/pg_hba.conf`;
  const rules = readFileSync(hba("a"), "utf8");
  const useRules = async (text: string, admits: boolean) => {
    for (const node of ["a", "b"]) {
      writeFileSync(hba(node), text);
      await ask(cluster, node, "SELECT pg_reload_conf()");
      const config = serverConfig(cluster, cluster.node(node));
      await waitFor("the reload", async () => (await getsIn(config, "app", "one")) === admits, 30_000);
    }
  };
  await untilPoolerReloads(() => useRules(`host all app all reject\n${rules}`, false));
  await expectRefusal(/cannot make a new login to node "b": .*pg_hba.conf rejects/);
  await useRules(rules, true);
  await client.query("SELECT");

  const { user, password } = lookupLogin();
  await sql(`ALTER ROLE ${user} PASSWORD 'other'`);
  await client.query("SELECT");
  await expectRefusal(/cannot look up passwords in database "postgres": .*password authentication failed/);
  await sql(`ALTER ROLE ${user} PASSWORD '${password}'`);
  assert.equal((await dryRun()).code, 0);

  await sql(`GRANT CONNECT ON DATABASE postgres TO ${user}; REVOKE CONNECT ON DATABASE postgres FROM PUBLIC`);
  const isReported = async () =>
    /^warning: .* "app", which can no longer connect to database "postgres"/m.test(await poolerFindings());
  await waitFor("doctor to report the missing privilege", isReported, 30_000);
  await sql(`GRANT CONNECT ON DATABASE postgres TO PUBLIC; REVOKE CONNECT ON DATABASE postgres FROM ${user}`);
  await client.end();
});

scenario(
  "after a password is set again, doctor warns, a waiting client gets an error, and idle ones stay",
  async () => {
    const config = { ...pooler.config, user: "app", password: "one" };
    const [idle, busy] = [await session(config), await session(config)];
    const isQuiet = async () => ((await getsIn(config, "app", "one")) && (await poolerFindings())) === "";
    await waitFor("doctor to find nothing", isQuiet, 30_000);
    await sql("ALTER ROLE app PASSWORD 'one'");
    assert.match(await poolerFindings(), /^warning: .* role "app" in database "postgres", .* password was set again/);
    // A connection that is older than the role has no user name.
    const end = `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
      WHERE backend_type = 'client backend' AND coalesce(usename, 'app') = 'app'`;
    await waitFor("the pool's server connections to end", async () => (await sql(end)).length === 0, 30_000);
    await assert.rejects(busy.query("SELECT"), /query_wait_timeout|password authentication failed/);
    await waitFor("doctor to find nothing after a login", isQuiet, 30_000);
    await idle.query("SELECT");
    await idle.end();
  },
);

scenario("names with special characters work, and so does a database without CONNECT for PUBLIC", async () => {
  const name = pg.escapeIdentifier(odd);
  await sql(`CREATE ROLE ${name} LOGIN PASSWORD 'one'`);
  await sql(`CREATE DATABASE ${name} OWNER ${name}`);
  await sql(`REVOKE CONNECT ON DATABASE ${name} FROM PUBLIC`);
  assert.match((await generate("app", name)).err, /is a superuser/);
  assert(await getsIn(pooler.config, odd, "one", odd));
});

scenario("logins work after CONNECT is revoked from PUBLIC, and the lookup role gains no other database", async () => {
  await generateWith("--user", "app");
  for (const [database, owner] of [
    ["foreign_db", "unlisted"],
    ["group_db", "unlisted"],
    ["own_db", "app"],
  ]) {
    await sql(`CREATE DATABASE ${database} OWNER ${owner}`);
    await sql(`REVOKE CONNECT ON DATABASE ${database} FROM PUBLIC`);
  }
  await waitFor("a pooled login", () => getsIn(pooler.config, "app", "one", "own_db"), 30_000);
  assert.deepEqual(
    await sql(`SELECT WHERE has_database_privilege('${lookupLogin().user}', 'foreign_db', 'CONNECT')`),
    [],
  );
  await sql("CREATE ROLE guests; CREATE ROLE friends IN ROLE guests; GRANT CONNECT ON DATABASE group_db TO guests");
  await sql("GRANT friends TO app");
  await waitFor("a pooled login through a group", () => getsIn(pooler.config, "app", "one", "group_db"), 30_000);
  await sql("DROP ROLE friends");
});

scenario("--all-users serves roles that are created later, unless they have special privileges", async (cluster) => {
  assert.match((await generateWith("--all-users")).out, /LISTEN.*advisory locks.*\n.*pg_restore.*port \d+/);
  await sql("CREATE ROLE root_group SUPERUSER; CREATE ROLE middle NOINHERIT IN ROLE root_group");
  const lookup = await session({ ...direct(cluster), ...lookupLogin() });
  for (const attribute of [
    "SUPERUSER",
    "REPLICATION",
    "CREATEROLE",
    "IN ROLE middle",
    "IN ROLE pg_read_server_files",
  ]) {
    await sql(`CREATE ROLE later LOGIN PASSWORD 'one' ${attribute}`);
    assert.equal(await lookUp(lookup, "later"), undefined, attribute);
    await sql("DROP ROLE later");
  }
  for (const role of [lookupLogin().user, "public", ""]) assert.equal(await lookUp(lookup, role), undefined, role);
  await lookup.end();
  await sql("CREATE ROLE later LOGIN PASSWORD 'one'; GRANT CONNECT ON DATABASE foreign_db TO later");
  await waitFor("a pooled login", () => getsIn(pooler.config, "later", "one", "foreign_db"), 30_000);
  assert.equal((await pgReplica(cluster, "b", "config", "allow", "127.0.0.7", "--user", "later", "--yes")).code, 0);
  const rule = `SELECT FROM pg_hba_file_rules WHERE address = '127.0.0.7' AND user_name = '{${lookupLogin().user}}'`;
  assert.equal((await sql(rule)).length, 1);
  await generate("app");
});

scenario("a pool does not lend its connections to a role that a new rule rejects", async (cluster) => {
  const hba = `${cluster.node("a").pgdata}/pg_hba.conf`;
  const rules = readFileSync(hba, "utf8");
  await sql("CREATE ROLE leaver LOGIN PASSWORD 'one'");
  await generate("app", "leaver");
  assert(await getsIn(pooler.config, "leaver", "one"));
  writeFileSync(hba, `host all leaver all reject\n${rules}`);
  await untilPoolerReloads(() => sql("SELECT pg_reload_conf()"));
  assert.equal(await getsIn(pooler.config, "leaver", "one"), false);
  assert(await getsIn(pooler.config, "app", "one"));
  writeFileSync(hba, rules);
  await sql("SELECT pg_reload_conf()");
  await generate("app");
});

scenario(
  "the pooled address admits a client only while a rule matches its own address and its group",
  async (cluster) => {
    await pooler.stop();
    await generate("app", "--bind=*");
    await pooler.ensureRunning();
    const getsInFrom = (localAddress: string, database?: string) => {
      const stream = () => {
        const socket = new Socket();
        const open = socket.connect.bind(socket);
        return Object.assign(socket, { connect: (port: number, host: string) => open({ port, host, localAddress }) });
      };
      return getsIn({ ...pooler.config, stream }, "app", "one", database);
    };
    const hba = `${cluster.node("a").pgdata}/pg_hba.conf`;
    const rules = readFileSync(hba, "utf8");
    const added =
      "host all +staff 127.0.1.2/32 md5\nhost samerole all 127.0.1.3/32 md5\nhost /^x /^y all reject\nhost all all 127.0.1.9/24 reject\nhost all app 127.0.0.0/8 md5\n";
    writeFileSync(hba, added + rules);
    await sql("SELECT pg_reload_conf()");
    // While it listened on loopback, the proxy admitted all of 127.0.0.0/8.
    const hasRules = async () => !(await getsInFrom("127.0.1.4")) && (await getsInFrom("127.0.2.1"));
    await waitFor("the primary's rules", hasRules, 30_000);
    assert.equal(await getsInFrom("127.0.1.2"), false);
    await sql("CREATE ROLE staff ROLE app");
    await waitFor("the group's member to be admitted", () => getsInFrom("127.0.1.2"), 30_000);
    assert.equal(await getsInFrom("127.0.1.3"), false);
    await sql("CREATE DATABASE staff");
    await waitFor("the group's database to be admitted", () => getsInFrom("127.0.1.3", "staff"), 30_000);
    writeFileSync(hba, rules);
    await sql("SELECT pg_reload_conf()");
    // Each new rule would otherwise reload PgBouncer during a later scenario's login.
    await pooler.stop();
    await generate("app", "--bind=127.0.0.1");
    await pooler.ensureRunning();
  },
);

scenario("the pooler serves a renewed certificate once its key matches, and keeps its sessions", async () => {
  const [cert, key] = [`${pooler.directory}.crt`, `${pooler.directory}.key`];
  const issue = (keyFile: string) => {
    const request =
      "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1";
    execFileSync("openssl", [...request.split(" "), "-out", cert, "-keyout", keyFile], { ...account, stdio: "pipe" });
    return { ...pooler.config, ssl: { ca: readFileSync(cert) } };
  };
  const running = await session(pooler.config);
  await running.query("BEGIN");
  issue(key);
  await generate("app", "--cert", cert, "--key", key);
  const before = read("cert");
  const renewed = issue(`${key}.new`);
  await waitFor("doctor to report the key", async () => /key does not match/.test(await poolerFindings()), 30_000);
  assert.equal(read("cert"), before);
  writeFileSync(key, readFileSync(`${key}.new`));
  await waitFor("the renewed certificate", () => getsIn(renewed, "app", "one"), 30_000);
  await running.query("COMMIT");
  await running.end();
});

scenario("only the lookup role reads secrets, and only those of the named roles", async (cluster) => {
  await sql("CREATE ROLE boss LOGIN SUPERUSER PASSWORD 'one'");
  const { user } = lookupLogin();
  const lookup = await session({ ...direct(cluster), ...lookupLogin() });
  const app = await session({ ...direct(cluster), user: "app", password: "one" });
  assert.match((await lookUp(lookup, "app")) ?? "", /^SCRAM-SHA-256\$/);
  for (const role of ["boss", "unlisted", user, "", "APP"]) assert.equal(await lookUp(lookup, role), undefined, role);
  assert.equal(await lookUp(app, "app"), undefined);
  await lookup.query("SET default_transaction_read_only = off");
  for (const client of [lookup, app]) {
    for (const statement of [
      "SET pg_replica.pooler_roles = boss",
      "ALTER ROLE CURRENT_USER SET pg_replica.pooler_roles = boss",
      "TABLE pg_authid",
    ])
      await assert.rejects(client.query(statement), /permission denied/);
  }
  await sql(`ALTER ROLE ${user} NOLOGIN`);
  assert.equal(await lookUp(lookup, "app"), undefined);
  await generate();
  assert.equal(await getsIn(pooler.config, "app", "one"), false);
  await Promise.all([lookup.end(), app.end()]);
});

scenario(
  "revoking the key ends the pooler's sessions and drops its role, and the key is not reused",
  async (cluster) => {
    const { user, password } = lookupLogin();
    const id = user.slice(-12);
    let ended = 0;
    for (const config of [pooler.config, { ...direct(cluster), user, password }])
      (await session(config)).on("end", () => ended++);
    assert.equal((await pgReplica(cluster, "b", "proxy", "revoke", id)).code, 0);
    await waitFor("the sessions to end", () => ended === 2, 30_000);
    const isDropped = async () => (await sql(`SELECT FROM pg_roles WHERE rolname = '${user}'`)).length === 0;
    await waitFor("the role to be dropped", isDropped, 30_000);
    assert.doesNotMatch(read("primary"), /host=/);
    await pooler.kill("pgbouncer");
    pooler.launch("pgbouncer");
    const refusal = () => session(pooler.config).then(() => "admitted", String);
    await waitFor("a refusal that blames no password", async () => /no more connections/.test(await refusal()), 30_000);
    // The controller still takes its key for revoked when it finds the restarted PgBouncer in use.
    process.kill(pooler.pid("controller"), "SIGSTOP");
    assert.doesNotMatch((await generate("app")).out, new RegExp(id));
    await pooler.kill("pgbouncer");
    pooler.launch("pgbouncer");
    await waitFor("a login with the new key", () => getsIn(pooler.config, "app", "one"), 30_000);
    const client = await session(pooler.config);
    process.kill(pooler.pid("controller"), "SIGCONT");
    await pooler.ensureRunning();
    await client.query("SELECT");
    await client.end();
    assert(await getsIn(pooler.config, "app", "one"));
  },
);

scenario("admitting only the application's role gives a working pooler, in either order", async (cluster) => {
  const hba = `${cluster.node("a").pgdata}/pg_hba.conf`;
  const everyone = /^host\s+all\s+all\s/gm;
  const rules = readFileSync(hba, "utf8");
  writeFileSync(hba, rules.replace(everyone, `host all ${cluster.user} `));
  await sql(
    "CREATE ROLE early LOGIN PASSWORD 'one'; CREATE ROLE team; CREATE ROLE late LOGIN PASSWORD 'one' IN ROLE team",
  );
  await untilPoolerReloads(() => sql("SELECT pg_reload_conf()"));
  const config = async (...args: string[]) => {
    const ran = await pgReplica(cluster, "b", "config", ...args, "--yes");
    assert.equal(ran.code, 0, ran.err);
  };
  await config("allow", "127.0.0.1", "--user", "early", "--database", "postgres");
  await generate("early", "late");
  assert(await getsIn(pooler.config, "early", "one"));
  assert.equal(await getsIn(direct(cluster), lookupLogin().user, lookupLogin().password, "fresh"), false);
  await config("allow", "127.0.0.1", "--user", "+team", "--database", "fresh");
  assert(await getsIn(pooler.config, "late", "one", "fresh"));

  // No rule is generated for one that is kept in the file.
  writeFileSync(hba, `${readFileSync(hba, "utf8")}host all app 127.0.0.1/32 scram-sha-256\n`);
  const directory = `${pooler.directory}-other`;
  const other = await pgReplica(
    cluster,
    "a",
    "proxy",
    "setup",
    "--no-start",
    "--directory",
    directory,
    "--user",
    "app",
  );
  assert.match(other.err, /pg_replica config allow 127\.0\.0\.1 --user pgreplica_pooler_/);
  writeFileSync(hba, `${readFileSync(hba, "utf8")}host all all samenet scram-sha-256\n`);
  await sql("SELECT pg_reload_conf()");
});

scenario("a directory with copies of the passwords works, is reported, and gets a lookup role", async (cluster) => {
  await pooler.stop();
  const paths = poolerPaths(pooler.directory);
  const { user } = lookupLogin();
  const copies = await ask<{ line: string }>(
    cluster,
    "a",
    `SELECT format(E'"%s" "%s"\\n', rolname, rolpassword) AS line FROM pg_authid WHERE rolname IN ('app', '${cluster.user}')`,
  );
  writeFileSync(paths.users, copies.map(({ line }) => line).join(""));
  writeFileSync(paths.config, read("config").replace(/^auth_(user|query) = .*\n/gm, ""));
  await pooler.ensureRunning();
  assert(await getsIn(pooler.config, "app", "one"));
  const doctor = async () => (await pgReplica(cluster, "a", "doctor")).out;
  // The agent knows the previous controller under the same name until the new one polls.
  await waitFor("doctor to report the pooler", async () => /uses copies of the passwords/.test(await doctor()), 30_000);

  // The copies must stay while pg_hba.conf keeps the lookup role out.
  await pooler.stop();
  const hba = `${cluster.node("a").pgdata}/pg_hba.conf`;
  const rules = readFileSync(hba, "utf8");
  writeFileSync(hba, `host all ${user} all reject\n${rules}`);
  await sql("SELECT pg_reload_conf()");
  await assert.rejects(generate("app"), /pg_replica config allow 127\.0\.0\.1 --user pgreplica_pooler_/);
  assert.doesNotMatch(read("config"), /auth_query/);
  writeFileSync(hba, rules);
  await sql("SELECT pg_reload_conf()");

  await generate("app");
  await pooler.ensureRunning();
  assert.doesNotMatch(read("users"), /SCRAM/);
  await sql("ALTER ROLE app PASSWORD 'three'");
  assert(await getsIn(pooler.config, "app", "three"));
  await waitFor("doctor to stop reporting the pooler", async () => !/uses copies/.test(await doctor()), 30_000);
});

scenario("clients wait while the primary is down and no other node can replace it", async (cluster) => {
  pooler.log = "";
  await cluster.node("a").killHost();
  await waitFor("the controller to pause PgBouncer", () => / paused/.test(pooler.log), 30_000);
  const waiting = Promise.all([session(pooler.config), session(pooler.config)]);
  cluster.node("a").startHost();
  for (const client of await waiting) await client.end();
});
