// Moves a database in from a plain server and back by running every command of docs/setup/hosted.md. Only addresses, passwords
// and paths are substituted. Before PostgreSQL 16, only the services' modified servers let an administrator subscribe.
// @postgres 18
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { TestPooler } from "../../clients/pooler.js";
import { account, bindir, own, pgConfig, runTool } from "../../harness/installation.js";
import { useLabCluster } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { isolation } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { type Network, outside } from "../../lab/network.js";
import { ask, names } from "../../support/checks.js";
import { collect, type Ran } from "../../support/commands.js";
import { freezeHost } from "../../support/freeze.js";
import { bindirOf } from "../../support/major-upgrade.js";
import { waitUntilTrue } from "../../support/slots.js";
import { Checklist } from "./checklist.js";

const page = new Checklist("docs/setup/hosted.md");

/** The page's code that is no command. */
const terms = `app admin mover way_back postgres old new hosts[old] ADDRESS:PORT move.sh schema.sql moving _sync_ --user json
  sql psql search_path TimeZone max_connections en_US.UTF-8 locales-all pg_dumpall rds_iam rds_superuser /usr/pgsql-15/share/pg_replica`;

/** The page's links that lead to a prerequisite or an explanation, which has tests of its own. */
const background = [
  "a major upgrade that can be undone",
  "cluster",
  "backups",
  "Set",
  "quorum mode",
  "subscription",
  "slot",
  "repair the subscription",
  "major upgrade",
  "ports and directory",
];

const password = String.raw`it's a \ "secret" $HOME`;
/** The old server, the application and its proxy are on this process's host. */
const here = "10.77.0.1";

/** Each object here is one that a careless move loses, damages or runs as the administrator. */
const schema = `
  CREATE EXTENSION citext;
  CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, ticket int UNIQUE, t timestamptz DEFAULT now(),
    price float8 DEFAULT random(), doubled int GENERATED ALWAYS AS (ticket * 2) STORED, details json DEFAULT '{}');
  ALTER TABLE orders REPLICA IDENTITY FULL;
  CREATE TABLE totals (orders int);
  INSERT INTO totals VALUES (0);
  CREATE FUNCTION count_order() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN UPDATE public.totals SET orders = orders + 1; RETURN NULL; END';
  CREATE TRIGGER count_order AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION count_order();
  CREATE SCHEMA "Odd 'name'";
  CREATE TABLE "Odd 'name'".events (id serial PRIMARY KEY, email citext) PARTITION BY HASH (id);
  CREATE TABLE even PARTITION OF "Odd 'name'".events FOR VALUES WITH (MODULUS 2, REMAINDER 0);
  CREATE TABLE odd PARTITION OF "Odd 'name'".events FOR VALUES WITH (MODULUS 2, REMAINDER 1);
  INSERT INTO "Odd 'name'".events (email) SELECT n || '@example.org' FROM generate_series(1, 1000) n;
  CREATE TABLE secrets (id int PRIMARY KEY DEFERRABLE);
  INSERT INTO secrets VALUES (1), (2);
  ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
  CREATE TABLE people (id int PRIMARY KEY);
  CREATE TABLE staff (desk int, PRIMARY KEY (id)) INHERITS (people);
  ALTER TABLE people ADD age int;
  INSERT INTO staff (id, desk, age) VALUES (1, 7, 40);
  CREATE FUNCTION minimum() RETURNS int LANGUAGE sql AS 'SELECT 1';
  CREATE FUNCTION is_valid(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN $1 >= minimum(); END';
  ALTER TABLE staff ADD CHECK (is_valid(desk));
  GRANT SELECT ON people TO rds_superuser;
  REVOKE CONNECT ON DATABASE app FROM PUBLIC;
  CREATE UNLOGGED TABLE cache (id int);
  CREATE SEQUENCE invoices;
  SELECT setval('invoices', 500, false), lo_from_bytea(7001, 'before the move'), lo_create(7003), lo_put(7003, 1100000, 'far');
  CREATE MATERIALIZED VIEW emails AS SELECT email FROM "Odd 'name'".events;
  CREATE MATERIALIZED VIEW addresses AS SELECT count(*) FROM emails;
  CREATE FUNCTION format(text, text, text) RETURNS text LANGUAGE plpgsql AS $$BEGIN RAISE 'the wrong format() ran as %', user; END$$;
  CREATE FUNCTION format(text, name) RETURNS text LANGUAGE sql AS 'SELECT public.format($1, $1, $1)';
  ALTER DATABASE app SET statement_timeout = '1min'`;

/** Tries the old server and the proxy in turn, so it writes to both sides if the procedure ever admits it to both. */
class Application {
  readonly acknowledged: number[] = [];
  /** Errors other than those of a server that refuses or ends the session. */
  readonly errors: string[] = [];
  readonly #running: Promise<void>;
  #isStopping = false;
  #nextTicket = 1;

  constructor(readonly ports: number[]) {
    this.#running = this.#run();
  }

  async waitForCommits(): Promise<void> {
    const goal = this.acknowledged.length + 3;
    await waitFor("the application to commit", () => this.acknowledged.length >= goal || this.errors.join());
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#running;
  }

  async #run(): Promise<void> {
    while (!this.#isStopping) {
      for (const port of this.ports) {
        await withClient(asApplication(port), (client) => this.#write(client)).catch((error: Error) => {
          if (error instanceof pg.DatabaseError && !/^(08|25006|28|57P)/.test(error.code ?? ""))
            this.errors.push(error.message);
        });
      }
      await delay(500);
    }
  }

  async #write(client: pg.Client): Promise<void> {
    while (!this.#isStopping) {
      const ticket = this.#nextTicket++;
      await client.query("INSERT INTO orders (ticket) VALUES ($1)", [ticket]);
      this.acknowledged.push(ticket);
      await delay(250);
    }
  }
}

function asApplication(port: number): pg.ClientConfig {
  return { host: "127.0.0.1", port, user: "app", password, database: "app", ssl: { rejectUnauthorized: false } };
}

const valueAt = (port: number, text: string) =>
  withClient(asApplication(port), async (client) => (await client.query({ text, rowMode: "array" })).rows[0]);

let cluster: DemoCluster;
let primary: DemoNode;
let old: Server;
let application: Application;
let proxy: TestPooler;
/** What the operator has entered in the terminal to prepare it. */
let preamble: string[] = [];

/** Runs commands on the primary's machine, and answers their prompts. */
function attempt(commands: string): Promise<Ran> {
  const env = {
    PATH: `${bindir}:${process.env.PATH}`,
    HOME: old.directory,
    LANG: "C.UTF-8",
    EDITOR: "sed -i -e /mover/d -e /way_back/d",
    PGDATA: primary.pgdata,
    PGHOST: cluster.socketDirectory,
    PGPORT: String(primary.port),
    PGUSER: "postgres",
    PGPASSFILE: cluster.passfile,
  };
  const confirmed = commands
    .replace(/^pg_replica (config (?!show)|restart ).*/gm, "$& --yes")
    .replaceAll("10.88.0.5", here);
  const script = [...preamble, confirmed].join("\n");
  const [enter = "", ...args] = [...(primary.host.enter?.(account) ?? []), "bash", "-ec", script];
  // Without a controlling terminal, psql reads passwords from its input.
  const shell = spawn(enter, args, { cwd: old.directory, env, detached: true, timeout: 240_000 });
  shell.stdin.on("error", () => undefined).end(`${password}\n`.repeat(2));
  return collect(shell);
}

async function type(commands: string): Promise<string> {
  const { code, out, err } = await attempt(commands);
  // psql's exit status is only that of its last -c.
  assert(code === 0 && !/^ERROR:/m.test(err), `${commands}\nexited with ${code}:\n${out}\n${err}`);
  return out;
}

async function expectRefusal(commands: string, reason: RegExp): Promise<string> {
  const { code, out, err } = await attempt(commands);
  assert.notEqual(code, 0, commands);
  assert.match(err, reason);
  return out;
}

/** Writes move.sh with this node first in its list. */
function saveSettings(first: DemoNode, options = ""): void {
  const nodes = [first, ...cluster.nodes.filter((node) => node !== first)];
  const text = page
    .block("declare -A")
    .replace("10.88.0.5", `${here}:${old.port}`)
    .replace("10.77.0.2 10.77.0.3 10.77.0.4", nodes.map(({ address, port }) => `${address}:${port}`).join(" "))
    .replace("user=mover", `$& ${options}`)
    .replaceAll(/[A-Z_]+_PASSWORD/g, () => password.replace("'", "'\\''"))
    .replace("/usr/share/postgresql/15", pgConfig("--sharedir"));
  writeFileSync(join(old.directory, "move.sh"), text);
  own(join(old.directory, "move.sh"));
  preamble = [page.inline("source ")];
}

const standbys = () => cluster.nodes.filter((node) => node !== primary);

async function waitForSuccessor(): Promise<void> {
  primary = await cluster.waitForPrimary(standbys().map(({ name }) => name));
}

/** A server as the services provide it: its administrator can create roles and subscribe, but is no superuser. */
async function prepareOldServer(): Promise<void> {
  const programs = bindirOf(16);
  old = new Server(await findPlace());
  old.program = join(programs, "postgres");
  const options = ["-U", "postgres", "--auth-local=trust", "--auth-host=reject", "--no-sync", "--locale=C.UTF-8"];
  await runTool(join(programs, "initdb"), ["-D", old.pgdata, ...options]);
  writeFileSync(join(old.pgdata, "pg_hba.conf"), "local all all trust\nhostssl all all all scram-sha-256\n");
  const parameters = ["rds.logical", "cloudsql.logical", "wal_level"].map((name) => `${page.inline(name)}\n`);
  appendFileSync(join(old.pgdata, "postgresql.conf"), parameters.join(""));
  old.configure({
    port: String(old.port),
    listen_addresses: `127.0.0.1,${here}`,
    unix_socket_directories: old.directory,
    ssl: "on",
    ssl_cert_file: join(cluster.directory, "a.crt"),
    ssl_key_file: join(cluster.directory, "a.key"),
    fsync: "off",
    max_prepared_transactions: "1",
    scram_iterations: "1",
    wal_retrieve_retry_interval: "500ms",
    TimeZone: "Asia/Tokyo",
  });
  await old.start([], { HOME: old.directory });
  const secret = pg.escapeLiteral(password);
  await old.query(`CREATE ROLE rds_replication; CREATE ROLE rds_superuser;
    CREATE USER admin CREATEROLE CREATEDB PASSWORD ${secret} IN ROLE pg_create_subscription, pg_monitor, pg_signal_backend;
    ${page.inline("GRANT rds_replication")}; ${page.inline("ALTER ROLE admin")}; SET ROLE admin; CREATE USER app PASSWORD ${secret}`);
  await old.query("CREATE DATABASE app OWNER app");
  // This extension grants privileges, and so records the role that has created it.
  const extension = "CREATE EXTENSION pg_stat_statements; GRANT CONNECT ON DATABASE app TO admin";
  await runTool("psql", [
    "-X",
    "-d",
    `host=${old.directory} port=${old.port} user=postgres dbname=app`,
    "-c",
    extension,
  ]);
  await withClient(asApplication(old.port), (client) => client.query(schema));
  application = new Application([old.port]);
}

async function prepareCluster(): Promise<void> {
  // Each psql reads all of its input.
  for (const command of page.block("CREATE ROLE").split("\n")) await type(command);
  await type(page.block("config allow"));
  saveSettings(standbys()[0] ?? primary);
}

async function publishAfterCorrections(): Promise<void> {
  await valueAt(old.port, "CREATE SCHEMA moving CREATE TABLE marks () CREATE VIEW relations AS SELECT");
  await expectRefusal(page.block("publish"), /schema "moving" already exists/);
  await valueAt(old.port, "DROP SCHEMA moving CASCADE");
  assert.deepEqual((await expectRefusal(page.block("publish"), /cannot be published/)).split("\n").sort(), [
    "public.orders has no usable replica identity",
    "public.secrets forces row security",
    "public.secrets has no usable replica identity",
    "public.totals has no usable replica identity",
  ]);
  const remedies = [
    page.inline("IDENTITY DEFAULT").replace("...", "orders"),
    page.inline("IDENTITY FULL").replace("...", "totals"),
    page.inline("IDENTITY FULL").replace("...", "secrets"),
    page.inline("NO FORCE").replace("...", "secrets"),
  ];
  await type(`sql old -c '${remedies.join("; ")}'\n${page.inline("publish")}`);
}

/** The first node in move.sh is a standby that never learns of the database. */
async function copySchemaAfterCorrection(): Promise<void> {
  const { name } = standbys()[0] ?? primary;
  await ask(cluster, name, "SELECT pg_wal_replay_pause()");
  await expectRefusal(page.block("dump_schema"), /role "rds_superuser" does not exist/);
  await type(
    ["psql -c 'CREATE ROLE rds_superuser'", page.inline("DROP DATABASE"), page.inline("load_schema")].join("\n"),
  );
  await type(page.block("try_way_back"));
  await ask(cluster, name, "SELECT pg_wal_replay_resume()");
}

async function copyAfterCorrection(): Promise<void> {
  const copying = type(page.block("copy_rows"));
  await waitForText(() => primary.logTail(200), /function minimum\(\) does not exist/);
  const remedy = page.inline("ALTER FUNCTION").replace("...", "is_valid");
  await type(`sql old -c '${remedy}'; sql new -c '${remedy}'`);
  await copying;
}

async function startAgainAfterLossOfSlot(): Promise<void> {
  const drop = `SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots; SELECT pg_drop_replication_slot('moving')`;
  await waitFor("the old server to lose its slot", () => old.query(drop));
  await type([page.inline("clean_up"), page.inline("DROP DATABASE")].join("\n"));
  for (const command of ["publish", "dump_schema", "try_way_back"]) await type(page.block(command));
}

/** The cluster fails over in the middle of a table. */
async function copyThroughFailover(): Promise<void> {
  // An uncommitted row with the same key holds up one partition's copy until the primary is lost.
  await cluster.waitForHealthy();
  const locker = new pg.Client({ ...serverConfig(cluster, primary), database: "app" }).on("error", () => undefined);
  await locker.connect();
  await locker.query("BEGIN");
  const { rows } = await locker.query(`INSERT INTO "Odd 'name'".events VALUES (500) RETURNING tableoid::regclass`);
  const copying = type(page.block("copy_rows"));
  for (const node of names(cluster)) {
    await waitFor(`all other tables to be ready on ${node}`, async () => {
      const waiting = "SELECT srrelid::regclass::text AS name FROM pg_subscription_rel WHERE srsubstate <> 'r'";
      const tables = (await ask(cluster, node, waiting, { database: "app" })).map(({ name }) => name).join();
      return tables === rows[0].tableoid || tables;
    });
  }
  assert.match(await type(page.block("show_slots")), /^moving: active, retains \d+ \w+$/m);
  const lost = primary;
  await lost.killHost();
  await waitForSuccessor();
  lost.startHost();
  await copying;
  await type(page.block("refresh"));
}

/** The application's host has no systemd, so the test starts the commands of the proxy's units. */
async function startProxy(): Promise<void> {
  const [onNode = "", onHost, ...rest] = page.follow("admit the application and start its proxies");
  assert.equal(onHost, "apt-get install ./pg-replica-proxy_*.deb\npg_replica proxy setup --token-file -");
  assert.equal(rest.length, 1, "only the printed URL follows");
  const commands = onNode.replace("10.0.1.0/24", `${here}/32`).replace("orders", "app");
  const output = await type(commands.replace(/(?<=proxy token.*) --user app/, ""));
  const tokenFile = join(cluster.directory, "proxy-token");
  writeFileSync(tokenFile, output.split("\n").at(-1) ?? "");
  // The harness checks the proxy as the superuser, whom the cluster admits from this network.
  proxy = await TestPooler.startProxies(cluster, "--token-file", tokenFile);
  application.ports.push(proxy.primaryPort);
  await cluster.waitForHealthy();
  await waitFor("doctor to pass", async () => (await type(page.inline("pg_replica doctor"))) !== "", 60_000, 2000);
}

/** Runs step 6. @param direction replaces the one that the step names */
async function moveApplication(direction?: string): Promise<void> {
  const [named = "", ...check] = page.block("from=").split("\n");
  preamble.push(direction ?? named);
  await type(check.join("\n"));
  for (const command of ["stop_writes", "finish_copy"]) await type(page.block(command));
  assert.equal(await type(page.block("compare")), "The two sides are equal.");
  for (const command of ["reverse", "LOGIN"]) await type(page.block(command));
  await application.waitForCommits();
}

async function moveIn(): Promise<void> {
  await moveApplication();
  const others = `SELECT nextval('invoices'), (TABLE addresses), encode(lo_get(7001), 'escape'),
    (SELECT count(*) FROM secrets), current_setting('statement_timeout')`;
  assert.deepEqual(await valueAt(proxy.primaryPort, others), ["500", "1000", "before the move", "2", "1min"]);
  await valueAt(proxy.primaryPort, "SELECT lo_put(7001, 0, 'during'), lo_from_bytea(7002, 'new')");
  await assert.rejects(valueAt(old.port, "SELECT"), /not permitted to log in/);
}

async function expectMistakesToBeRefused(): Promise<void> {
  await expectRefusal("finish_copy old new", /subscription "moving" does not exist/);
  await expectRefusal("copy_rows", /the old side follows the new side/);
  await expectRefusal("stop_writes old admin", /must not be shut out/);
  await expectRefusal("catch_up $nothing", /is not a side/);
  await type(`sql old -c BEGIN -c "PREPARE TRANSACTION 'open'"`);
  await expectRefusal("stop_writes old app", /has prepared transactions: 'open'/);
  await type(`sql old -c "ROLLBACK PREPARED 'open'"`);
}

async function waitForSlot(state: "exists" | "is gone", nodes: readonly DemoNode[]): Promise<void> {
  const exists = "EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'moving')";
  for (const { name } of nodes) await waitUntilTrue(cluster, name, state === "exists" ? exists : `NOT ${exists}`);
}

/** The primary is the first host of the subscription. At first its packets vanish, and then only its kernel answers. */
async function silencePrimary(network: Network): Promise<DemoNode> {
  await waitForSlot("exists", cluster.nodes);
  const silent = primary;
  const heal = await network.cut(isolation(silent.name, [...names(cluster), outside]));
  freezeHost(silent);
  await waitForSuccessor();
  await application.waitForCommits();
  const arrived = `SELECT count(*) FROM orders WHERE ticket = ${application.acknowledged.at(-1)}`;
  const asAdministrator = { ...asApplication(old.port), user: "admin" };
  // With PostgreSQL's and the kernel's own timeouts, this would take three minutes.
  const hasArrived = () =>
    withClient(asAdministrator, async (client) => (await client.query(arrived)).rows[0].count === "1");
  await waitFor("the old server to follow the new primary unaided", hasArrived, 90_000, 1000);

  await heal();
  await ask(
    cluster,
    primary.name,
    "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE usename = 'way_back'",
  );
  const connecting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'LibPQWalReceiverConnect'";
  await waitFor("the subscription to wait for the frozen server", async () => (await old.value(connecting)) === "1");
  return silent;
}

async function goBack(): Promise<void> {
  await moveApplication(page.inline("from=new"));
  await type(page.inline("refresh old"));
  await proxy.stop();
  await application.stop();
  assert.deepEqual(application.errors, []);

  // The cluster has issued 500, and a failover skips the values that a sequence had reserved.
  const others = "SELECT nextval('invoices') > 500, encode(lo_get(7001) || lo_get(7002), 'escape')";
  assert.deepEqual(await valueAt(old.port, others), [true, "during the movenew"]);
  const [tickets, total] = (await valueAt(old.port, "SELECT array_agg(ticket), (TABLE totals) FROM orders")) ?? [];
  const lost = application.acknowledged.filter((ticket) => !tickets.includes(ticket));
  assert.deepEqual(lost, []);
  assert.equal(total, tickets.length, "the trigger fired once for each order");

  const rows = "SET TimeZone = UTC; SELECT * FROM orders ORDER BY id";
  assert.equal(await type(`catch_up old new; sql new -c '${rows}'`), await type(`sql old -c '${rows}'`));
}

/** The old side has also advanced its two sequences. */
async function expectComparisonToFindChanges(): Promise<void> {
  await type(`sql new -c "UPDATE orders SET price = price + 1e-12 WHERE id = 1; UPDATE staff SET desk = age, age = desk;
    SELECT lo_put(7003, 1100000, 'fur')"`);
  assert.deepEqual((await expectRefusal("compare", /snapshot/)).match(/(?<=^> )[^|]+/gm), [
    "public.invoices",
    "public.orders_id_seq",
    "public.orders",
    "public.staff",
    "large objects",
  ]);
}

async function cleanUp(): Promise<void> {
  // Before PostgreSQL 17, an extension keeps the OID of its creator even after REASSIGN OWNED, and dumps then name that number.
  const owned = "SELECT classid::regclass::text FROM pg_shdepend WHERE refobjid = 'mover'::regrole AND deptype = 'o'";
  assert.deepEqual(await ask(cluster, primary.name, owned), []);
  const leftover = "pg_1_sync_2_3";
  await type(`sql old -c "SELECT pg_create_logical_replication_slot('${leftover}', 'pgoutput')"`);
  assert.match(await type(page.block("clean_up")), new RegExp(`^The old side still has the slot ${leftover}: .*$`));
  await type(page.inline("pg_drop_replication_slot").replace("NAME", leftover));
  await type(page.block("DROP ROLE"));
  // Unlike a node from setup, these admit every role from their network, which would keep the removed rules in force.
  for (const { pgdata } of cluster.nodes) {
    const hba = join(pgdata, "pg_hba.conf");
    writeFileSync(hba, readFileSync(hba, "utf8").replace("host all all samenet", "host all postgres,app samenet"));
  }
  await type(page.inline("config edit"));
  assert.doesNotMatch(await type("pg_replica config show"), /mover|way_back/);
  const traces = `SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_subscription)
    + (SELECT count(*) FROM pg_db_role_setting WHERE setrole <> 0)`;
  assert.equal(await old.value(traces), "0");
}

async function expectDumpToRestore(): Promise<void> {
  preamble = [];
  const dump = await type("pg_dump app | tee app.sql");
  assert.doesNotMatch(dump, /moving/);
  await type("createdb copy; psql -Xq -v ON_ERROR_STOP=1 --single-transaction --file app.sql copy");
  const count = (database: string) => ask(cluster, primary.name, "SELECT count(*) FROM orders", { database });
  assert.deepEqual(await count("copy"), await count("app"));
}

inLab("the move from a hosted service", () => {
  after(async () => {
    await proxy?.stop();
    await application?.stop();
    await old?.destroy();
  });
  // With this wal_level, the page's rolling restart has nothing to do. That and the cheap passwords save CPU time.
  const settings = { wal_level: "logical", wal_retrieve_retry_interval: "500ms", scram_iterations: "1" };
  const { scenario, network } = useLabCluster({ failoverTimeoutMs: 4000, settings });

  scenario(
    "a database moves in and back through two failovers, keeps every commit, and can be dumped",
    async (started) => {
      cluster = started;
      primary = await cluster.waitForPrimary(names(cluster));
      await prepareOldServer();
      await prepareCluster();
      await publishAfterCorrections();
      await copySchemaAfterCorrection();
      await copyAfterCorrection();
      await startAgainAfterLossOfSlot();
      await copyThroughFailover();
      await startProxy();
      await moveIn();
      await expectMistakesToBeRefused();
      const silent = await silencePrimary(network());
      // Without a timeout, a command that waits for the silent node never ends.
      saveSettings(silent, "connect_timeout=0");
      await goBack();
      await silent.killHost();
      await expectComparisonToFindChanges();
      await cleanUp();
      await waitForSlot(
        "is gone",
        cluster.nodes.filter((node) => node !== silent),
      );
      await expectDumpToRestore();
      page.expectAllTaken([...terms.split(/\s+/), ...background]);
    },
  );
});
