// Updates Debian's PostgreSQL package on three nodes, while clients call a PL/pgSQL function through PgBouncer.

import assert from "node:assert/strict";
import { after, it } from "node:test";
import { connectHost, createBridge } from "./bridge.js";
import { bootableImage } from "./images.js";
import { localPackage, localRelease, withLocalPackage } from "./local-package.js";
import { Machine } from "./machine.js";
import { mainPid, sql, waitForOutput, waitForRows } from "./node.js";

const machines: Machine[] = [];
after(async () => {
  for (const machine of machines.reverse()) await machine.destroy();
});

async function createCluster(template: Machine): Promise<[Machine, Machine, Machine]> {
  const bridge = await createBridge();
  const boot = async (name: string, number: number) => {
    const machine = new Machine(template.snapshot());
    machines.push(machine);
    await machine.boot(name, await connectHost(bridge, number));
    await machine.run("systemctl is-system-running --wait || systemctl --failed");
    return machine;
  };
  const [a, b, c] = [await boot("a", 1), await boot("b", 2), await boot("c", 3)];
  const output = await a.run("pg_replica setup --yes 2>&1");
  const joinCommand = /pg_replica setup --join pgr\S+/.exec(output)?.[0] ?? assert.fail(output);
  for (const machine of [b, c]) await machine.run(`${joinCommand} --yes`);
  return [a, b, c];
}

/** Each acknowledged ID goes to /run/acknowledged, and each error to /run/errors. */
async function startWorkload(primary: Machine): Promise<void> {
  await sql(
    primary,
    `CREATE ROLE app LOGIN PASSWORD 'app'; CREATE TABLE t (id int PRIMARY KEY); GRANT ALL ON t TO app;
     CREATE FUNCTION put(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN INSERT INTO t VALUES (n); RETURN n; END'`,
  );
  await primary.run(`pg_replica config allow 10.77.0.1 --user app --yes
    pg_replica proxy setup --bind 127.0.0.1 --user app`);
  const psql = `/usr/lib/postgresql/${localRelease?.major}/bin/psql -XAtq postgresql://app:app@127.0.0.1:6432/postgres`;
  await waitForOutput(primary, `${psql} -c 'SELECT put(0)'`, /^0$/);
  await primary.run(`echo 'for i in $(seq 100000); do echo "SELECT put($i);"; sleep 0.2; done |
      ${psql} >/run/acknowledged 2>/run/errors' >/run/workload
    systemd-run --unit workload bash /run/workload`);
  await waitForRows(primary, "SELECT count(*) > 5 FROM t", "t");
}

it("after apt has updated PostgreSQL, all nodes restart in turn without an operator", withLocalPackage, async (t) => {
  const release = localRelease ?? assert.fail();
  const server = `postgresql-${release.major}`;
  const packages = [server, `postgresql-client-${release.major}`, "libpq5"];
  const template = new Machine(await bootableImage(release), { "/packages": await localPackage() });
  machines.push(template);
  const offered = await template.run(`
    awk '{ print $1, $2 "-security", $3 "-security main"; exit }' /etc/apt/sources.list >/etc/apt/sources.list.d/security.list
    apt-get update >&2; apt-cache madison ${server} | cut -d'|' -f2`);
  const versions = offered.split(/\s+/);
  const [newer, older] = [versions[0], versions.at(-1)];
  if (newer === older) return t.skip(`Debian offers only one version of ${server}`);
  await template.run(`apt-get install -y --no-install-recommends /packages/*.deb haproxy pgbouncer \\
      ${packages.map((name) => `${name}=${older}`).join(" ")}
    systemctl disable pgbouncer; apt-get install -y --no-install-recommends --download-only ${packages.join(" ")}`);
  const nodes = await createCluster(template);
  const [a, b, c] = nodes;
  assert.match(await a.run("systemctl show --property RequiresMountsFor pg_replica"), /pg_replica\/pg_wal/);
  await startWorkload(a);
  const waitForUpdate = (machine: Machine) => waitForRows(machine, `SELECT position('${newer}' IN version()) > 0`, "t");

  // One machine is first, and its dpkg stops halfway.
  const pid = await mainPid(b);
  await b.run(
    `cd /var/cache/apt/archives; dpkg --unpack ${packages.map((name) => `${name}_${newer}_*.deb`).join(" ")}`,
  );
  await waitForOutput(a, "pg_replica doctor", /dpkg has not finished installing/);
  assert.equal(await mainPid(b), pid);
  await b.run("apt-get install -y --no-download --no-install-recommends --fix-broken");
  await waitForUpdate(b);
  await waitForOutput(a, "pg_replica list", new RegExp(`PostgreSQL ${newer?.split("-")[0]}`));

  const update = `apt-get install -y --no-download --no-install-recommends ${packages.join(" ")}`;
  await Promise.all([a, c].map((machine) => machine.run(update)));
  for (const machine of [c, a]) await waitForUpdate(machine);
  await waitForOutput(a, "pg_replica operation list", /(succeeded.*){3}/s);
  t.diagnostic(await a.run("pg_replica operation list; pg_replica list"));
  assert.doesNotMatch(await a.run("pg_replica list"), /Pending restart|Version/);
  assert.equal(await sql(a, "SELECT pg_is_in_recovery()"), "t");

  await waitForRows(a, `SELECT max(id) > ${await sql(a, "SELECT max(id) + 5 FROM t")} FROM t`, "t");
  assert.equal(await a.run("cat /run/errors; systemctl stop workload"), "");
  const last = await a.run("tail -n 1 /run/acknowledged");
  for (const machine of nodes)
    await waitForRows(machine, `SELECT count(*) FROM t WHERE id BETWEEN 1 AND ${last}`, last);
});
