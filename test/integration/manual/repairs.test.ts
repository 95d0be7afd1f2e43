// Damages a cluster in each way that `pg_replica compare` tells apart, and repairs it as the command, `doctor` and the manual say.
// @long

import "../../support/features.js";
import assert from "node:assert/strict";
import { chmod, mkdir, open, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { after } from "node:test";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import type { Diagnosis } from "../../../src/control/diagnosis/diagnosis.js";
import { endAtOnce, serversIn } from "../../../src/postgres/os/processes.js";
import { bindir, major, own, runTool } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { postponeSchedule, readyToArchive, setUpBackups, succeed } from "../../support/backups.js";
import { ask, names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { blocksIn, sectionOf } from "../../support/manual.js";

const page = "operating/compare.md";
let copy = "";

after(() => {
  for (const pid of copy === "" ? [] : serversIn(join(copy, "data"))) endAtOnce(pid);
});
const { scenario, cluster } = useCluster({
  names: ["db1", "db2", "db3"],
  failoverTimeoutMs: 6000,
  settings: { autovacuum: "off", ...readyToArchive },
});

const primary = async () => (await standing(cluster())).primary;

async function value(node: string, expression: string, database = "shop"): Promise<string> {
  const [row] = await ask(cluster(), node, `SELECT (${expression})::text AS value`, { database });
  return String(row?.value);
}

async function onPrimary(database: string, ...statements: string[]): Promise<void> {
  const config = { ...serverConfig(cluster(), cluster().node(await primary())), database };
  await withClient(config, async (client) => {
    for (const statement of statements) await client.query(statement);
  });
}

const seedSql = `
CREATE EXTENSION bloom;
CREATE TABLE orders (id int PRIMARY KEY, note text);
CREATE INDEX orders_bloom ON orders USING bloom (id);
CREATE INDEX "Odd index" ON orders (note);
CREATE TABLE mapped AS SELECT generate_series(1, 10) AS id;
INSERT INTO orders SELECT generate_series(1, 50)`;

/** The files of the database "shop", which has 100 orders. No server has its pages in memory. */
interface Shop {
  /** Puts back the version of a file from when there were 50 orders. */
  loseWrite(node: string, file: FileName): Promise<void>;
  tear(node: string, file: FileName): Promise<void>;
  pathOf(node: string, file: FileName | "PG_VERSION"): string;
}

const files = {
  orders: "pg_relation_filenode('orders')",
  key: "pg_relation_filenode('orders_pkey')",
  bloom: "pg_relation_filenode('orders_bloom')",
  odd: `pg_relation_filenode('"Odd index"')`,
  catalog: "pg_relation_filenode('pg_description')",
  catalogIndex: "pg_relation_filenode('pg_description_o_c_o_index')",
  map: "pg_relation_filenode('mapped') || '_vm'",
};
type FileName = keyof typeof files;

async function createShop(): Promise<Shop> {
  const leader = await primary();
  const directoryOf = async (database: string) =>
    join("base", await value(leader, `SELECT oid FROM pg_database WHERE datname = '${database}'`, "postgres"));
  await onPrimary("postgres", "DROP DATABASE IF EXISTS shop", "DROP DATABASE IF EXISTS seed", "CREATE DATABASE seed");
  await onPrimary("seed", seedSql, "VACUUM mapped", "CHECKPOINT");
  const seed = join(cluster().node(leader).pgdata, await directoryOf("seed"));
  const earlier = new Map<string, { name: string; contents: Buffer }>();
  for (const [file, expression] of Object.entries(files)) {
    const name = await value(leader, expression, "seed");
    earlier.set(file, { name, contents: await readFile(join(seed, name)) });
  }
  await onPrimary("seed", "INSERT INTO orders SELECT generate_series(51, 100)", "DELETE FROM mapped WHERE id = 1");
  await onPrimary("postgres", `CREATE DATABASE shop TEMPLATE seed ${major >= 15 ? "STRATEGY file_copy" : ""}`);
  await awaitReplay();
  const shop = await directoryOf("shop");
  const pathOf: Shop["pathOf"] = (node, file) =>
    join(cluster().node(node).pgdata, shop, earlier.get(file)?.name ?? file);
  return {
    pathOf,
    loseWrite: (node, file) => writeFile(pathOf(node, file), earlier.get(file)?.contents ?? ""),
    async tear(node, file) {
      const handle = await open(pathOf(node, file), "r+");
      await handle.write("U".repeat(100), 0).finally(() => handle.close());
    },
  };
}

async function awaitReplay(): Promise<void> {
  const leader = await primary();
  const lsn = await value(leader, "pg_current_wal_flush_lsn()", "postgres");
  for (const node of names(cluster()).filter((name) => name !== leader)) {
    const hasReplayed = async () => (await value(node, `pg_last_wal_replay_lsn() >= '${lsn}'`, "postgres")) === "true";
    await waitFor("replay", hasReplayed);
  }
}

async function compare(status: number, ...args: string[]): Promise<string> {
  const { code, out, err } = await pgReplica(cluster(), "db1", "compare", "-d", "shop", ...args);
  assert.equal(code, status, `${out}\n${err}`);
  return `${out}\n${err}`;
}

const commandsIn = (report: string) => report.match(/(?<=^ {5})\S.*/gm) ?? [];
const homeOf = (node: string) => join(cluster().directory, `home-${node}`);

/** Runs each line as if it were typed on that node's machine. */
async function type(node: string, lines = ""): Promise<void> {
  const { socketDirectory, passfile, user } = cluster();
  await mkdir(homeOf(node), { recursive: true });
  own(homeOf(node));
  const server = { PGHOST: socketDirectory, PGPORT: String(cluster().node(node).port), PGUSER: user };
  const environment = { ...server, PGPASSFILE: passfile, PATH: `${bindir}:${process.env.PATH}` };
  for (const line of lines.replaceAll("/var/tmp/copy", copy).split(/(?<!&&)\n/)) {
    const [program, command = "", ...args] = line.split(" ");
    // Only "shop" is damaged, and the other databases would take time.
    const more = command === "compare" ? ["-d", "shop"] : args.includes("--into") ? ["--bindir", bindir] : ["--yes"];
    if (program === "pg_replica") await succeed(cluster(), node, command, ...args, ...more);
    else await runTool("/bin/sh", ["-ec", `cd ${homeOf(node)}; ${line}`], environment);
  }
}

/** Returns the number of rows that were saved. */
async function saveRows(node: string): Promise<number> {
  // A former primary needs a moment to return.
  await waitFor(`${node} to be a standby`, () =>
    value(node, "pg_is_in_recovery()").then((answer) => answer === "true", String),
  );
  await type(node, blocksIn(page, "Saving the rows")[0]);
  return (await readFile(join(homeOf(node), "orders.sql"), "utf8")).match(/^\d+\t/gm)?.length ?? 0;
}

async function doctorsAdvice(): Promise<string[]> {
  const { out } = await pgReplica(cluster(), "db1", "doctor", "-f", "json");
  const { findings } = JSON.parse(out) as { findings: Diagnosis[] };
  return findings.filter(({ check }) => check === "compare").map(({ node, fix }) => `${node}: ${fix}`);
}

async function expectRepaired(orders = 100): Promise<void> {
  assert.deepEqual(await doctorsAdvice(), []);
  await awaitReplay();
  for (const node of names(cluster())) assert.equal(await value(node, "SELECT count(*) FROM orders"), String(orders));
}

scenario("without a majority, no re-clone is advised, and the standby that is right can take over", async () => {
  await (await createShop()).loseWrite("db1", "orders");
  const report = await compare(2, "--node", "db2");
  assert.deepEqual(commandsIn(report), []);
  assert.match(report, /50 extra rows.*Suspect: +db1, db2\n.*standbys first.*include db3.*No majority/s);
  assert.doesNotMatch((await doctorsAdvice()).join(), /reinit/);

  assert.equal(await saveRows("db2"), 100);
  const [takeOver, replace] = blocksIn(page, "Without a majority");
  await type("db2", takeOver);
  assert.equal(await saveRows("db1"), 50);
  await type("db2", replace);
  await expectRepaired();
});

scenario("the repair of a primary that has lost a write keeps the rows that only the standbys have", async () => {
  await (await createShop()).loseWrite("db2", "orders");
  await compare(2);
  const [advice, ...others] = await doctorsAdvice();
  assert.match(advice ?? "", /^db2: Run "pg_replica compare", and follow its advice\. .*do not query/);
  assert.deepEqual(others, []);

  const report = await compare(2);
  assert.match(report, /^Do not query .* on the primary db2\..*\n1\. Save their rows on the standbys first/m);
  assert.match(report, /^hint: .*Save the standbys' rows before/m);
  assert.deepEqual([await saveRows("db1"), await saveRows("db3")], [100, 100]);
  const [switchover, ...replace] = commandsIn(report);
  await type("db3", switchover);
  assert.equal(await saveRows("db2"), 50);
  await type("db3", replace.join("\n"));
  await expectRepaired();
});

scenario("standbys that cannot read a table or open a database are repaired as the report says", async () => {
  const shop = await createShop();
  await chmod(shop.pathOf("db2", "orders"), 0);
  assert.match(await compare(2, "-t", "orders"), /Permission denied.*Suspect: +db2/s);
  await chmod(shop.pathOf("db2", "orders"), 0o600);
  await compare(0, "-t", "orders");
  assert.deepEqual(await doctorsAdvice(), []);

  await rm(shop.pathOf("db3", "PG_VERSION"));
  await type("db1", commandsIn(await compare(2)).join("\n"));
  await expectRepaired();
});

scenario("a standby is not cloned over a primary's unreadable page before it was compared with the other", async () => {
  const shop = await createShop();
  await shop.tear("db1", "orders");
  await shop.loseWrite("db2", "orders");
  const [switchover, ...rest] = commandsIn(await compare(2));
  assert.deepEqual([switchover, rest], ["pg_replica switchover --candidate db2", ["pg_replica compare"]]);
  await type("db3", switchover);
  await cluster().waitForHealthy(120_000);
  const report = await compare(2);
  assert.deepEqual(commandsIn(report), []);
  assert.match(report, /50 extra rows.*No majority/s);

  assert.equal(await saveRows("db3"), 100);
  const [takeOver = "", replace = ""] = blocksIn(page, "Without a majority");
  await type("db3", takeOver.replaceAll("db2", "db3"));
  await cluster().waitForHealthy(120_000);
  await type("db3", `pg_replica reinit db2 --source primary --wait\n${replace}`);
  await expectRepaired();
  await type("db3", "pg_replica switchover --candidate db1");
  await cluster().waitForHealthy(120_000);
});

scenario("indexes that are damaged on any number of nodes are repaired by REINDEX alone", async () => {
  const shop = await createShop();
  await shop.loseWrite("db2", "key");
  await shop.tear("db3", "bloom");
  await rm(shop.pathOf("db1", "odd"));
  for (const node of names(cluster())) await shop.tear(node, "catalogIndex");
  const report = await compare(2);
  assert.match(report, /node db3, table public\.orders .*\n +In: +public\.orders_bloom\n +Found: .*invalid page/);
  const indexes = [
    "pg_catalog.pg_description_o_c_o_index",
    'public."Odd index"',
    "public.orders_bloom",
    "public.orders_pkey",
  ];
  assert.deepEqual(
    commandsIn(report),
    indexes.map((name) => `REINDEX INDEX ${name};`),
  );
  const concurrently = (statement: string) => statement.replace(/INDEX(?= public.orders_pkey)/, "INDEX CONCURRENTLY");
  await onPrimary("shop", ...commandsIn(report).map(concurrently));
  await compare(0);
  await expectRepaired();
});

scenario("a node that admits no superuser is compared after the advised line has been added", async () => {
  const hba = join(cluster().node("db3").pgdata, "pg_hba.conf");
  const original = await readFile(hba, "utf8");
  const useRules = async (...lines: string[]) => {
    await writeFile(hba, [...lines, original].join("\n"));
    await succeed(cluster(), "db3", "reload", "db3");
  };
  await useRules("local all all reject");
  const report = await compare(1, "-t", "orders", "--timeout", "5");
  const line = /node db3: no superuser can log in.*add "(.*)" to its pg_hba/.exec(report)?.[1] ?? assert.fail(report);
  await useRules(line, "local all all reject");
  await compare(0, "-t", "orders");
  await useRules();
});

scenario("damage on all nodes points to a restore, which brings back every row", async () => {
  await postponeSchedule(cluster(), "db1");
  await setUpBackups(cluster());
  copy = join(cluster().directory, "copy");
  const shop = await createShop();
  for (const node of names(cluster())) await shop.tear(node, "orders");
  const report = await compare(2);
  assert.match(report, /^DAMAGED all compared nodes, table public\.orders .*\n +Found: .*invalid page/m);
  assert.match(report, /restore that data from a backup/);
  assert.doesNotMatch(report, /try again|reinit/i);
  assert.deepEqual(await doctorsAdvice(), []);

  const [restoreCopy, replaceRows = ""] = blocksIn(page, "Damage on all nodes");
  const leader = await primary();
  // A dump that meets the damage leaves a file that psql would load as an empty table.
  const fileOfOrders = () => value(leader, files.orders);
  const untouched = await fileOfOrders();
  await assert.rejects(type(leader, replaceRows.replace("-h /var/tmp/copy -p 5432", "")), /invalid page/);
  assert.equal(await fileOfOrders(), untouched);

  await type(leader, restoreCopy);
  await type(leader, replaceRows);
  await expectRepaired();
});

scenario("without a backup, a wrong visibility map is repaired, and an unreadable page is given up", async () => {
  const shop = await createShop();
  for (const node of names(cluster())) await Promise.all([shop.loseWrite(node, "map"), shop.tear(node, "orders")]);
  assert.match(await compare(2), /DAMAGED all compared nodes, table public\.mapped .*\n.*all-visible/);
  const [forMap = [], forPage = []] = [...sectionOf(page, "Damage on all nodes").matchAll(/^\|.*`.*/gm)].map(([row]) =>
    [...row.matchAll(/`(.*?)`/g)].map(([, statement = ""]) => statement),
  );
  await onPrimary("shop", ...forMap.map((statement) => statement.replace("orders", "mapped")), ...forPage);
  await compare(0);
  assert.equal(await value("db1", "SELECT count(*) FROM mapped"), "9");
  await expectRepaired(0);
});

scenario("a catalog that is damaged on all nodes is repaired by a restore of the cluster", async () => {
  const shop = await createShop();
  for (const node of names(cluster())) await shop.tear(node, "catalog");
  assert.match(await compare(2), /^DAMAGED all compared nodes, table pg_catalog\.pg_description /m);
  await type("db1", blocksIn(page, "Damage on all nodes")[2]);
  await cluster().waitForHealthy(120_000);
  const { out } = await pgReplica(cluster(), "db1", "compare", "-d", "shop");
  assert.doesNotMatch(out, /DAMAGED/);
  for (const line of commandsIn(out)) await type("db1", line);
  await compare(0);
  await expectRepaired();
});
