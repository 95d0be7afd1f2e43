// The examples of the clients page, with the URIs that `uri` prints. The drill of applications adds the other addresses and faults.
import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { type DriverName, driverNames } from "../../../src/cli/routing/uri-options.js";
import { publicCaFile } from "../../../src/features/proxy/cli/directory/trust-files.js";
import {
  type ExampleName,
  exampleOf,
  goDrivers,
  type Program,
  runProgram,
  withPostgresJs3,
} from "../../clients/examples.js";
import { scramIterations } from "../../clients/jdbc.js";
import { TestPooler } from "../../clients/pooler.js";
import { useCluster } from "../../harness/scenario.js";
import { pgReplica, psql } from "../../support/commands.js";
import { debianProgram } from "../../support/debian-programs.js";

const { scenario } = useCluster({ names: ["a", "b"], isSecure: true, failoverTimeoutMs: 10_000, scramIterations });

async function expectWrites(cluster: DemoCluster, dbname: string, drivers: readonly DriverName[], ...flags: string[]) {
  const uriFor = async (driver: DriverName) => {
    const { code, out, err } = await pgReplica(
      cluster,
      "a",
      "uri",
      "-U",
      cluster.user,
      "-d",
      dbname,
      "--driver",
      driver,
      ...flags,
    );
    assert.equal(code, 0, err);
    return out;
  };
  await psql(cluster, cluster.connectionString(), `CREATE DATABASE "${dbname}"`);
  const uri = `${await uriFor("libpq")}&password=${encodeURIComponent(cluster.password)}`;
  await psql(cluster, uri, "CREATE TABLE visits (page text)");
  for (const driver of drivers)
    await runProgram(exampleOf(driver), { uri: await uriFor(driver), password: cluster.password });
  assert.equal((await psql(cluster, uri, "SELECT count(*) FROM visits")).out, String(drivers.length));
  return uriFor("libpq");
}

scenario("every driver that takes several hosts writes without a proxy, and verifies the server", async (cluster) => {
  const drivers = driverNames.filter((driver) => driver !== "node-postgres");
  assert.match(await expectWrites(cluster, "shop", drivers), /&sslmode=verify-full&sslrootcert=/);
});

scenario("every driver verifies a proxy's primary and pooled addresses with the proxy's file", async (cluster) => {
  const proxies = await TestPooler.start(cluster, "--pool-mode=session");
  try {
    const file = `--sslrootcert=${publicCaFile(proxies.directory)}`;
    const routes = [
      ["café & bar+1", "--address=primary", "--sslmode=verify-full"],
      // As from a container, whose address for the proxy is in no certificate.
      ["gateway", "--address=primary", "--sslmode=verify-ca"],
      ["pooled", "--address=pooled"],
    ];
    for (const [dbname = "", ...flags] of routes) {
      const uri = await expectWrites(cluster, dbname, driverNames, file, ...flags);
      assert.match(uri, /@127\.0\.0\.1:\d+\/[^?]+\?sslmode=verify-/);
      const client = { uri, password: cluster.password };
      for (const driver of goDrivers) await runProgram(exampleOf(driver), client);
      const count = await psql(
        cluster,
        `${uri}&password=${encodeURIComponent(cluster.password)}`,
        "SELECT count(*) FROM visits",
      );
      assert.equal(count.out, String(driverNames.length + goDrivers.length));
      // Version 3 cannot read a name that needs escapes.
      if (uri.includes(dbname)) await runProgram(...withPostgresJs3(exampleOf("postgres.js"), client));
    }
  } finally {
    await proxies.stop();
  }
});

/** Programs that also read, with each framework's usual settings. Each prints the number of visits. */
const frameworks = {
  rails: extend("rails", "Visit.connection.reset!\n2.times { Visit.find_by(page: 'home') }\nputs Visit.count"),
  django: extend(
    "django",
    'cursor = django.db.connection.cursor(); cursor.execute("SELECT count(*) FROM visits"); print(cursor.fetchone()[0])',
  ),
  jdbc: {
    language: "java",
    code: `var pool = new com.zaxxer.hikari.HikariDataSource();
      pool.setJdbcUrl(System.getenv("DATABASE_URL"));
      pool.setPassword(System.getenv("PGPASSWORD"));
      pool.setTransactionIsolation(System.getenv("ISOLATION"));
      try (pool; var db = pool.getConnection()) {
        db.setAutoCommit(false);
        db.createStatement().execute("INSERT INTO visits VALUES ('home')");
        var rows = db.createStatement().executeQuery("SELECT count(*), current_setting('transaction_isolation') FROM visits");
        rows.next();
        System.out.println(rows.getString(1) + " " + rows.getString(2));
        db.commit();
      }`,
  },
} satisfies Partial<Record<DriverName, Program>>;

function extend(driver: DriverName, more: string): Program {
  const { language, code } = exampleOf(driver);
  return { language, code: `${code}${more}\n` };
}

/** What the manual tells these drivers to add. Only lib/pq needs it with a PgBouncer that tracks prepared statements. */
const withoutStatements: Partial<Record<ExampleName, string>> = {
  jdbc: "&prepareThreshold=0",
  rails: "&prepared_statements=false",
  pgx: "&prefer_simple_protocol=true",
  "lib/pq": "&binary_parameters=yes",
};

for (const isRecent of [false, true])
  scenario(
    `every driver works in transaction mode with Debian ${isRecent ? "unstable" : 12}'s PgBouncer`,
    async (cluster) => {
      const proxies = await TestPooler.startProgram(
        cluster,
        isRecent ? debianProgram("pgbouncer", { isUnstable: true }) : null,
      );
      try {
        if (isRecent) await proxies.restartPgbouncer();
        const sql = async (text: string) => (await psql(cluster, cluster.connectionString(), text)).out;
        await sql("DROP TABLE IF EXISTS visits; CREATE TABLE visits (page text)");
        const run = (driver: ExampleName, program: Program, env = {}, isAdapted = !isRecent || driver === "lib/pq") => {
          const place = `127.0.0.1:${proxies.port}/postgres`;
          const uri =
            driver === "jdbc"
              ? `jdbc:postgresql://${place}?sslmode=require&user=${cluster.user}`
              : `postgresql://${cluster.user}@${place}?sslmode=${driver === "node-postgres" ? "no-verify" : "require"}`;
          const more = isAdapted ? (withoutStatements[driver] ?? "") : "";
          return runProgram(program, { uri: uri + more, password: cluster.password, env });
        };
        let count = 0;
        for (const driver of [...driverNames, ...goDrivers]) {
          const own = (frameworks as Partial<Record<ExampleName, Program>>)[driver];
          const out = await run(driver, own ?? exampleOf(driver));
          assert.equal(await sql("SELECT count(*) FROM visits"), String(++count), driver);
          if (own !== undefined) assert.equal(Number.parseInt(out, 10), count, driver);
        }
        const serializable = run("jdbc", frameworks.jdbc, { ISOLATION: "TRANSACTION_SERIALIZABLE" });
        if (isRecent) assert.match(await serializable, / serializable$/m);
        else await assert.rejects(serializable, /cannot change "default_transaction_isolation"/);
        if (isRecent) await assert.rejects(run("lib/pq", exampleOf("lib/pq"), {}, false), /unnamed prepared statement/);
      } finally {
        await proxies.stop();
      }
    },
  );
