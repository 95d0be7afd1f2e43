// The manual's procedures for backups, with the Compose file.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { psql, waitForHealthy } from "../../containers/cluster.js";
import { Compose } from "../../containers/compose.js";
import type { Engine } from "../../containers/engine.js";

export function testBackups(engine: () => Engine): void {
  let compose: Compose;
  before(async () => {
    compose = new Compose(engine());
    await compose.up();
    await compose.query("CREATE TABLE IF NOT EXISTS marks AS SELECT 1 AS id");
  });
  after(() => compose?.destroy());

  it("backup setup takes a backup that another node can verify", async () => {
    const [a, b] = compose.nodes;
    await waitForHealthy(compose.nodes);
    await a.exec("pg_replica config set work_mem=7MB --yes");
    assert.match(await a.exec("pg_replica backup setup --repo /var/lib/pgbackrest --yes"), /\d{8}-\d{6}F/);
    await b.exec("pg_replica backup verify");
    await assert.rejects(a.exec("pg_replica setup --restore --repo /var/lib/pgbackrest"), /Set PG_REPLICA_RESTORE/);
  });

  it("PG_REPLICA_RESTORE rebuilds a cluster that has lost every volume, with its configuration and backups", async () => {
    const { nodes } = compose;
    await compose.query("UPDATE marks SET id = 2");
    const segment = await compose.query("SELECT pg_walfile_name(pg_switch_wal())");
    const isArchived = psql(`SELECT last_archived_wal >= '${segment}' FROM pg_stat_archiver`);
    await (await waitForHealthy(nodes)).waitForOutput(isArchived, /^t$/);
    await compose.run("down", "--timeout=0");
    await engine().podman("volume", "rm", "container_a", "container_b", "container_c");

    compose.variables.PG_REPLICA_RESTORE = "--repo /var/lib/pgbackrest --replace-original";
    await compose.up();
    assert.equal(await compose.query("UPDATE marks SET id = id RETURNING id"), "2");
    const primary = await waitForHealthy(nodes);
    await nodes[2].waitForOutput(psql("SHOW work_mem; SHOW archive_mode"), /^7MB\non$/);
    await primary.waitForOutput("pg_replica backup list | grep -oE '[0-9-]{15}F' | sort -u | wc -l", /^2$/);
    await primary.waitForOutput("pg_replica doctor --strict", /All checks passed/);
  });
}
