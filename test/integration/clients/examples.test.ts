// The examples of the clients page, with the URIs that `uri` prints. The drill of applications adds the other addresses and faults.
import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { type DriverName, driverNames } from "../../../src/cli/routing/uri-options.js";
import { publicCaFile } from "../../../src/features/proxy/cli/directory/trust-files.js";
import { exampleOf, goDrivers, runProgram, withPostgresJs3 } from "../../clients/examples.js";
import { scramIterations } from "../../clients/jdbc.js";
import { TestPooler } from "../../clients/pooler.js";
import { useCluster } from "../../harness/scenario.js";
import { pgReplica, psql } from "../../support/commands.js";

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

scenario("lib/pq works in transaction mode with binary_parameters, and otherwise gets an error", async (cluster) => {
  const proxies = await TestPooler.start(cluster);
  try {
    const uri = `postgresql://${cluster.user}@127.0.0.1:${proxies.port}/postgres?sslmode=require`;
    await psql(cluster, cluster.connectionString(), "CREATE TABLE visits (page text)");
    const run = (more: string) => runProgram(exampleOf("lib/pq"), { uri: uri + more, password: cluster.password });
    await assert.rejects(run(""), /unnamed prepared statement does not exist/);
    await run("&binary_parameters=yes");
    assert.equal((await psql(cluster, cluster.connectionString(), "TABLE visits")).out, "home");
  } finally {
    await proxies.stop();
  }
});
