// Builds the Dockerfile with Podman, and runs the image with and without Compose. test/drills/image has the longer scenarios.
// @postgres installed
// @long
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { waitForHealthy } from "../../containers/cluster.js";
import { Compose } from "../../containers/compose.js";
import { withEngine } from "../../containers/engine.js";
import { useImage } from "../../containers/use-image.js";
import { testFirstStart } from "./first-start.js";

describe("the container image", withEngine, () => {
  const engine = useImage();

  describe("in Compose", () => {
    let compose: Compose;
    before(async () => {
      compose = new Compose(engine());
      await compose.up();
    });
    after(() => compose?.destroy());

    it("the pooler's ports and the application's sidecar lead to the primary, also after a failover without DNS", async (t) => {
      const { nodes, pooler } = compose;
      await compose.query("CREATE TABLE IF NOT EXISTS marks AS SELECT 1 AS id");
      await waitForHealthy(nodes);
      for (const node of nodes) await node.waitForOutput("psql -U postgres -Atc 'TABLE marks'", /^1$/);
      await nodes[0].waitForOutput("pg_replica doctor --strict", /All checks passed/);
      await pooler.checkHealth();

      const primary = await compose.query("SHOW pg_replica.node_id");
      assert.equal(await compose.query("SHOW pg_replica.node_id", 5000), primary);
      assert.equal(await compose.queryAsApplication("SHOW pg_replica.node_id"), primary);
      t.after(await compose.freezeDns());
      // Its successor has only the saved addresses.
      await pooler.exec("kill $(grep -las 'proxy.follo[w]' /proc/[0-9]*/cmdline | cut -d/ -f3)");
      await compose.run("stop", "--timeout=0", primary);
      const writer = await compose.query("UPDATE marks SET id = 2 RETURNING current_setting('pg_replica.node_id')");
      assert.match(writer, /^[abc]$/);
      assert.notEqual(writer, primary);
      assert.equal(await compose.query("SHOW pg_replica.node_id", 5000), writer);
      assert.equal(await compose.query("SELECT count(*) FROM marks", 5001), "1");
      assert.equal(await compose.queryAsApplication("SHOW pg_replica.node_id"), writer);
    });

    it("the sidecar listens only on the application's 127.0.0.1, and keeps that network when it restarts", async () => {
      const network = "readlink /proc/self/ns/net";
      const before = await compose.sidecar.exec(network);
      const readCa = () => compose.queryAsApplication("\\! cat /var/lib/pg_replica-proxy.public/ca.crt");
      const ca = await readCa();
      await compose.run("restart", "--no-deps", "app-proxy");
      assert.equal(await readCa(), ca);
      assert.equal(await compose.queryAsApplication(`\\! ${network}`), before);
      assert.equal(await compose.sidecar.exec(network), before);
      assert.equal(await compose.queryAsApplication("SELECT count(*) FROM marks"), "1");
      const pooled = `\\! psql -wXAt "$(echo "$DATABASE_URL" | sed s/:5000/:6432/)" -c 'SELECT 1'`;
      assert.equal(await compose.queryAsApplication(pooled), "1");
      for (const port of [5000, 5001, 6432])
        await assert.rejects(compose.pooler.exec(`bash -c '</dev/tcp/app-network/${port}'`), /refused/);
    });

    it("a node admits a remote client only with TLS", async () => {
      const survivor = await compose.query("SHOW pg_replica.node_id");
      const login = (mode: string) =>
        compose.pooler.exec(
          `PGPASSWORD=password psql -wXAt 'host=${survivor} user=postgres sslmode=${mode}' -c 'SELECT 1'`,
        );
      assert.equal(await login("require"), "1");
      await assert.rejects(login("disable"), /no pg_hba.conf entry .* no encryption/);
    });

    it("the pooler keeps no credentials of a member, and needs no new key after a restart", async () => {
      await compose.pooler.exec("test ! -e /var/lib/pg_replica/");
      await compose.run("restart", "pooler");
      assert.equal(await compose.query("SELECT count(*) FROM pg_roles WHERE rolname ~ '^pgreplica_pooler_'"), "1");
    });
  });

  describe("without Compose", () => testFirstStart(engine));
});
