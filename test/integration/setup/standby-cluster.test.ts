// A standby cluster that `setup --follow` creates: its logins, the upstream's rotation, a swap, and leaving.
// @postgres installed
// @long
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { hasDebianTools, Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";

const files = "/var/lib/pg_replica";
const hba = "/var/lib/postgresql/pg_replica/pg_hba.conf";
const refused = { status: 2 };
const doctor = "pg_replica doctor || true";
const generatePooler =
  "runuser -u postgres -- pg_replica proxy setup --no-start --directory /var/lib/postgresql/pooler --user app";

withMachines("a standby cluster made by setup", () => {
  let network: Network;
  let e: Machine, x: Machine, y: Machine;

  const newToken = async (on: Machine) => tokenIn(await on.run("pg_replica token create --uses 2"));
  const secretOf = (machine: Machine) => machine.run(`sha256sum ${files}/cluster.secret`);
  const asApplication = ({ address }: Machine, sql: string) =>
    `psql -XAt "host=${address} user=app password=secret dbname=postgres sslmode=verify-full sslrootcert=${files}/ca.crt" -c "${sql}"`;
  const replicates = async (from: Machine, value: number) => {
    await e.waitForCommand(asApplication(from, `UPDATE t SET n = ${value}`));
    for (const to of [e, x, y]) await e.waitForCommand(asApplication(to, "TABLE t"), new RegExp(`^${value}$`));
  };

  after(() => {
    for (const machine of [e, x, y]) machine?.destroy();
    network?.close();
  });

  test("init --upstream against a cluster made by setup advises setup --follow", async (context) => {
    network = await Network.create(["e", "x", "y"]);
    const boot = (name: string) => Machine.boot(network, name);
    [e, x, y] = await Promise.all([boot("e"), boot("x"), boot("y")]);
    await Promise.all([e, x, y].map((machine) => machine.run("apt-get install pg-replica")));
    // A copy of an adopted Debian cluster lacks its configuration files.
    await e.run(`pg_replica setup --yes ${hasDebianTools ? "--adopt" : ""} --set pg_replica.failover_timeout_ms=8000`);
    await e.sql("CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE TABLE t AS SELECT 0 AS n; GRANT ALL ON t TO app");
    await e.run("pg_replica config allow samenet --ssl --user app --yes");
    await e.run("pg_replica config set work_mem=7MB wal_keep_size=600MB archive_timeout=1h --yes");
    await e.run("pg_replica config set archive_mode=on archive_command=true --yes");
    await e.run(generatePooler);
    const init = `runuser -u postgres -- pg_replica init -D /var/lib/postgresql/west --node-id x --peers x=${x.address} \
      --advertise-dsn 'host=${x.address} user=postgres' --replication-user replicator --upstream ${e.address}`;
    assert.match(await x.run(`! ${init}`), /pg_replica setup --follow TOKEN/);
    if (!hasDebianTools) context.skip("NOT TESTED: an adopted upstream needs Debian's pg_createcluster");
  });

  test("one setup on each machine gives the upstream's data, parameters and application logins", async () => {
    const follow = `pg_replica setup --yes --follow ${await newToken(e)}`;
    assert.match(await x.run(`${follow} --dry-run`), /first node of a new standby cluster/);
    // The first run fails after its copy, which the second keeps.
    const obstacle = "/etc/pg_replica/.node.env.tmp";
    assert.match(await x.run(`mkdir -p ${obstacle}; ! ${follow}`), /cloning \S+ into/);
    const output = await x.run(`rmdir ${obstacle}; ${follow}`);
    assert.doesNotMatch(output, /cloning \S+ into/);
    assert.match(output, /Until this cluster is promoted, connect with.*on a node of each cluster/s);
    const token = tokenIn(output);
    assert.match(await y.run(`pg_replica setup --yes --follow ${token}`, refused), /token is from a standby cluster/);
    await y.run(`pg_replica setup --yes --join ${token}`);
    assert.match(await y.run(`pg_replica setup --yes --join ${await newToken(e)}`, refused), /in another cluster/);
    assert.equal(await secretOf(y), await secretOf(x));
    await replicates(e, 1);
    assert.equal(await y.sql("SHOW work_mem"), "7MB");
    const document = await y.run("pg_replica config show");
    assert.match(document, /hostssl all app samenet/);
    assert.doesNotMatch(document, /pgreplica_pooler/);
    await x.run("pg_replica config set work_mem=8MB --yes");
    await y.waitForRows("SHOW work_mem; SHOW wal_keep_size; SHOW archive_timeout", "8MB\n600MB\n0");
    assert.notEqual(await secretOf(x), await secretOf(e));
    assert.match(await e.run("pg_replica token list"), /x \(standby cluster\)/);
  });

  test("doctor reports a node that would reject the upstream's logins", async () => {
    await y.run(`sed -i '1i host replication all ${e.address}/32 reject' ${hba}`);
    await x.waitForCommand(doctor, /would lack: .*a way back[\s\S]*node y .*\n.*rejects the upstream's nodes/);
    await y.run(`sed -i 1d ${hba}`);
    await x.waitForCommand(doctor, /would lack: managed backups\./);
  });

  test("proxy setup on the standby cluster says to promote it first", async () => {
    assert.match(await x.run(generatePooler, { status: 1 }), /after "pg_replica promote-cluster"/);
  });

  test("the standby cluster renews its certificates and rotates its secret, but not the shared CA", async () => {
    await x.waitForCommand("pg_replica rotate secret --dry-run");
    await x.run("pg_replica certificate renew; pg_replica rotate secret --yes");
    assert.match(await x.run("pg_replica rotate ca --yes", refused), /shares it with its upstream/);
  });

  test("the upstream's rotation names the command with which the standby cluster follows again", async () => {
    const secret = await secretOf(x);
    await e.waitForCommand("! pg_replica rotate all --dry-run", /setup --follow TOKEN[\s\S]*That is a standby cluster/);
    await e.run("pg_replica rotate all --yes --force --confirm");
    await x.waitForCommand(doctor, /setup --follow TOKEN/);
    const follow = `pg_replica setup --yes --follow ${await newToken(e)}`;
    assert.match(await e.run(follow, refused), /token is from this node's own cluster/);
    for (const machine of [y, x]) await machine.run(follow);
    await replicates(e, 2);
    assert.equal(await secretOf(x), secret);
  });

  test("a swap needs only the other cluster's hosts, and doctor reports one that was left out", async () => {
    const demote = `pg_replica demote-cluster --upstream ${x.address}`;
    await e.waitForCommand(`${demote} --dry-run`);
    await e.run(`${demote} --yes`);
    assert.match(await x.run("pg_replica promote-cluster --yes --candidate x"), /pg_replica backup setup/);
    await replicates(x, 3);
    await e.waitForCommand(doctor, /does not know all 2 data nodes/);
  });

  test("the promoted cluster admits a pooler's lookup role, and the demoted one needs no rule for it", async () => {
    assert.doesNotMatch(await x.run(generatePooler), /warning/);
    assert.match(await x.run(`cat ${hba}`), /pgreplica_pooler_\w+ samenet/);
    assert.doesNotMatch(await e.run(doctor), /of the access rules/);
    assert.doesNotMatch(await e.run("pg_replica config allow 192.0.2.0/24 --user app --yes"), /did not answer/);
  });

  test("doctor on the demoted cluster warns that no cluster archives WAL any longer", async () => {
    await e.waitForCommand(doctor, /the upstream's primary archives no WAL/);
  });

  test("the last node of a standby cluster leaves pg_replica, and goes on following through its slot", async () => {
    const slot = await e.sql("SHOW primary_slot_name");
    assert.doesNotMatch(await e.run("pg_replica leave --yes"), /warning/);
    await replicates(x, 4);
    assert.equal(await e.sql("SELECT slot_name, status FROM pg_stat_wal_receiver"), `${slot}|streaming`);
    assert.equal(await e.sql("SHOW shared_preload_libraries"), "");
  });
});
