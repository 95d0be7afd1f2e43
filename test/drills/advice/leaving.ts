// The drill's last scenario.
import assert from "node:assert/strict";
import { major } from "../../harness/installation.js";
import { sql, waitForRows, whenAllowed } from "../packages/node.js";
import { findRoles } from "./cluster.js";
import type { Scenario } from "./scenario.js";

export const leave: Scenario = {
  name: "leave",
  title: "every machine leaves pg_replica, and the servers are ordinary Debian clusters without the package",
  endsCluster: true,
  async run(cluster) {
    const { app, application, nodes } = cluster;
    const { primary, standbys } = await findRoles(cluster);
    // The proxy's copy of the CA leaves with the proxy.
    await app.run("cp /var/lib/pg_replica-proxy.public/ca.crt /root");
    const direct = application.url.replace("127.0.0.1:5000", primary.address);
    await application.connectTo(direct.replace(/(?<=sslrootcert=).*/, "/root/ca.crt"));
    const hosts = [app, ...standbys, primary];
    for (const host of hosts) await whenAllowed(host.machine, "leave");
    await application.waitForWrite();

    await app.run("apt-get purge -y pg-replica-proxy");
    for (const node of nodes) {
      await node.run(`apt-get purge -y postgresql-${major}-pg-replica`);
      await node.powerOff();
      await node.boot();
    }
    await application.waitForWrite();
    await application.stop();
    await application.checkRows();
    const digest = "\\connect app\nSELECT md5(string_agg(id::text, '' ORDER BY id)) FROM orders";
    for (const { machine } of standbys) await waitForRows(machine, digest, await sql(primary.machine, digest));
    for (const host of hosts) {
      assert.equal(await host.run("find /etc/systemd/system /usr -name '*pg?replica*' ! -name 'postgresql@*'"), "");
      assert.equal(await host.run("systemctl list-units --state=failed --no-legend 'postgresql*' 'pg_replica*'"), "");
    }
    for (const node of nodes) assert.match(await node.run("pg_lsclusters -h"), / pg_replica 5432 online/);
    const segment = await sql(primary.machine, "CREATE TABLE last (); SELECT pg_walfile_name(pg_switch_wal())");
    await waitForRows(primary.machine, `SELECT last_archived_wal >= '${segment}' FROM pg_stat_archiver`, "t");
    return hosts.map(({ name }) => `${name}: pg_replica leave`);
  },
};
