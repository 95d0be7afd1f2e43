// Real drivers, with their defaults and the URIs that `proxy setup` and `uri` print, against a cluster that `setup` has created.
// The application's host has its own proxies, with the newest PgBouncer. The nodes have proxies too, with Debian 13's.
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { after, type TestContext, test } from "node:test";
import { type DriverName, driverNames } from "../../../src/cli/routing/uri-options.js";
import {
  type Client,
  type ExampleName,
  exampleOf,
  goDrivers,
  loopOf,
  runProgram,
  startProgram,
  withPostgresJs3,
} from "../../clients/examples.js";
import { temporaryDirectory } from "../../harness/installation.js";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";
import { debianProgram } from "../../support/debian-programs.js";
import { djangoMigration, jobQueue, railsMigration } from "./sessions.js";
import { Writer } from "./writer.js";

const password = "secret";
const routes = {
  primary: "--address primary --proxy 127.0.0.1",
  pooled: "--address pooled --proxy 127.0.0.1",
  "primary on the nodes": "--address primary",
  "pooled on the nodes": "--address pooled",
  direct: "",
};
/** These cannot select the primary by their URI alone. */
const needProxy: readonly DriverName[] = ["asyncpg", "node-postgres"];

/** Their formats need `uri --driver`. */
const ownFormat: readonly ExampleName[] = ["jdbc"];

withMachines("applications", () => {
  const shared = temporaryDirectory();
  const writers: Writer[] = [];
  let network: Network;
  let url = "";
  let db1: Machine, db2: Machine, db3: Machine, app: Machine;

  async function client(driver: ExampleName, flags: string, database = "app"): Promise<Client> {
    const format = driverNames.find((name) => name === driver) ?? "libpq";
    const output = await db3.run(`pg_replica uri --user app --dbname ${database} --driver ${format} ${flags}`);
    const [uri] = /^(jdbc:)?postgresql:.*/m.exec(output) ?? assert.fail(output);
    return { uri: withSharedCa(uri), password, enter: network.host("app").enter?.(null) ?? assert.fail() };
  }

  /** The drivers run in the network of the application's host, but do not see its files. */
  const withSharedCa = (uri: string) => uri.replace(/(?<=sslrootcert=)[^&]+/, encodeURIComponent(`${shared}/ca.crt`));

  const onApp = (command: string) => app.run(`export PGPASSWORD=${password}\n${command}`);

  async function query(flags: string, statement: string, database?: string): Promise<string> {
    return onApp(`psql -XAtq '${(await client("libpq", flags, database)).uri}' -c "${statement}"`);
  }

  async function waitForWriters(context: TestContext): Promise<void> {
    assert.notEqual(writers.length, 0, "no application has started");
    const results = await Promise.allSettled(writers.map((writer) => writer.waitForWrites()));
    for (const { name, errors } of writers) {
      if (errors.length > 0) context.diagnostic(`${name}: ${errors.length} errors: ${[...new Set(errors)].join("; ")}`);
    }
    assert.deepEqual(
      results.flatMap((result) => (result.status === "rejected" ? String(result.reason) : [])),
      [],
    );
  }

  function expectNoErrors(among: readonly Writer[]): void {
    const failed = among.filter(({ errors, stderr }) => errors.length > 0 || stderr !== "");
    assert.deepEqual(
      failed.map(({ name, errors, stderr }) => `${name}: ${errors[0] ?? stderr}`),
      [],
    );
  }

  after(async () => {
    await Promise.all(writers.map((writer) => writer.stop()));
    for (const machine of [db1, db2, db3, app]) machine?.destroy();
    network?.close();
    rmSync(shared, { recursive: true, force: true });
  });

  test("the nodes and the application's host get proxies", async (context) => {
    network = await Network.create(["db1", "db2", "db3", "app"]);
    const boot = (name: string) => Machine.boot(network, name, shared);
    [db1, db2, db3, app] = await Promise.all([boot("db1"), boot("db2"), boot("db3"), boot("app")]);
    await forAll([db1, db2, db3, app], async (machine) => {
      const pgbouncer = debianProgram("pgbouncer", { isUnstable: machine === app });
      await machine.run(`apt-get install pg-replica${machine === app ? "-proxy" : ""}; ln -s ${pgbouncer} /run/bin`);
      context.diagnostic(`${machine.name}: ${await machine.run("pgbouncer --version | sed -n 1p")}`);
    });
    // Four machines and all applications share the cores, and must not cause a failover.
    const token = tokenIn(await db1.run("pg_replica setup --yes --proxies --set pg_replica.failover_timeout_ms=15000"));
    for (const node of [db2, db3]) await node.run(`pg_replica setup --yes --proxies --join ${token}`);
    await db1.sql(
      `CREATE ROLE app LOGIN PASSWORD '${password}'; CREATE DATABASE app OWNER app; CREATE DATABASE restored OWNER app`,
    );
    await db1.run(`pg_replica config allow samenet --ssl --user app --yes
      pg_replica proxy token --user app --dbname app > ${shared}/token`);
    url = /postgresql:\S+/.exec(await app.run(`pg_replica proxy setup --token-file ${shared}/token`))?.[0] ?? "";
    for (const machine of [app, db1, db2, db3])
      await machine.run(`cat /var/lib/pg_replica-proxy.public/ca.crt >> ${shared}/ca.crt`);
    await query(routes.primary, "CREATE TABLE visits (page text)");
  });

  test("each example runs as printed on the primary address, and verifies the server", async () => {
    await forAll(driverNames, async (driver) => {
      await runProgram(exampleOf(driver), await client(driver, routes.primary));
    });
    assert.equal(await query(routes.primary, "SELECT count(*) FROM visits"), String(driverNames.length));
  });

  test("each example runs with the URL that proxy setup has printed, unless its format differs", async () => {
    await query(routes.primary, "TRUNCATE visits");
    const drivers = [...driverNames, ...goDrivers].filter((driver) => !ownFormat.includes(driver));
    const target = { ...(await client("libpq", routes.primary)), uri: withSharedCa(url) };
    await forAll(drivers, async (driver) => void (await runProgram(exampleOf(driver), target)));
    assert.equal(await query(routes.primary, "SELECT count(*) FROM visits"), String(drivers.length));
  });

  test("each driver reaches a standby on the read address", async () => {
    for (const node of [db2, db3]) await node.waitForRows("SELECT count(*) >= 0 FROM visits", "t", "app");
    await forAll(driverNames, async (driver) => {
      const reader = await client(driver, "--address read --proxy 127.0.0.1");
      await assert.rejects(runProgram(exampleOf(driver), reader), /cannot execute INSERT in a read-only transaction/);
    });
  });

  test("Django and Rails migrate on the primary address", async () => {
    assert.equal(await runProgram(djangoMigration, await client("django", routes.primary)), "1");
    const rails = await client("rails", routes.primary);
    for (const version of [1, 2]) assert.equal(await runProgram(railsMigration(version), rails), String(version));
  });

  test("a job queue with LISTEN and an advisory lock works on the primary address", async () => {
    assert.equal(await runProgram(jobQueue, await client("asyncpg", routes.primary)), "False\n0\n1\n2");
  });

  test("a parallel dump and restore on the primary address leave later clients working", async () => {
    const [source, target] = [await client("libpq", routes.primary), await client("libpq", routes.primary, "restored")];
    await onApp(`pg_dump -Fd -j2 -f /run/dump '${source.uri}'; pg_restore -j2 -d '${target.uri}' /run/dump`);
    for (const route of [routes.primary, routes.pooled]) {
      assert.equal(await query(route, "SELECT username FROM auth_user", "restored"), "ann");
    }
  });

  test("every driver writes on every route at once", async (context) => {
    for (const [route, flags] of Object.entries(routes)) {
      const drivers = driverNames.filter((name) => route !== "direct" || !needProxy.includes(name));
      for (const driver of [...drivers, ...(route === "primary" ? goDrivers : [])]) {
        const target = await client(driver, flags);
        const start = (name: string, change: typeof withPostgresJs3 = (...both) => both) =>
          writers.push(new Writer(name, startProgram(...change(loopOf(driver, name), target))));
        start(`${driver}, ${route}`);
        if (driver === "postgres.js") start(`${driver} 3, ${route}`, withPostgresJs3);
      }
      // If all started together on a busy machine, a JVM could miss PgBouncer's time limit for a login.
      await waitForWriters(context);
    }
    expectNoErrors(writers);
  });

  test("after a switchover every driver writes again, and none saw an error on a pooled address", async (context) => {
    await db1.waitForCommand("pg_replica switchover --candidate db2 --dry-run");
    await db1.run("pg_replica switchover --candidate db2 --yes");
    await waitForWriters(context);
    expectNoErrors(writers.filter(({ name }) => name.includes("pooled")));
    const acknowledged = writers.map(({ name, acknowledged }) => `('${name}', ${acknowledged})`);
    const lost = `SELECT name FROM (VALUES ${acknowledged}) w (name, n) WHERE n > (SELECT count(*) FROM visits WHERE page = name)`;
    assert.equal(await db2.sql(lost, "app"), "");
  });

  test("after a crash of the primary every driver writes again", async (context) => {
    await db2.waitForCommand("pg_replica switchover --candidate db1 --dry-run");
    for (const { errors } of writers) errors.length = 0;
    await db2.crash();
    await waitForWriters(context);
    const local = await client("asyncpg", routes.primary);
    assert.equal(await runProgram(jobQueue, local), "False\n0\n1\n2");
  });
});

async function forAll<T>(items: readonly T[], step: (item: T) => Promise<void>): Promise<void> {
  await Promise.all(items.map(step));
}
