// The manual's everyday commands on a cluster that `setup` created, where nodes log in with TLS and client certificates.
// @long
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { after, test } from "node:test";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";

const needs = (program: string) => ({
  skip: !existsSync(`/usr/sbin/${program}`) && `NOT TESTED: ${program} is missing`,
});

withMachines("operating a cluster created by setup", () => {
  let network: Network;
  let a: Machine, b: Machine, c: Machine;
  const askAddress = (uri: string) => `PGPASSWORD=secret psql -XAt "${uri}" -c 'SELECT host(inet_server_addr())'`;
  const expectRoute = (port: number, { address }: Machine) =>
    c.waitForCommand(askAddress(`postgresql://app@127.0.0.1:${port}/postgres`), new RegExp(`^${address}$`));

  after(() => {
    for (const machine of [a, b, c]) machine?.destroy();
    network?.close();
  });

  test("nodes join a cluster that already has a configuration", async () => {
    network = await Network.create(["a", "b", "c"]);
    [a, b, c] = await Promise.all([Machine.boot(network, "a"), Machine.boot(network, "b"), Machine.boot(network, "c")]);
    await Promise.all([a, b, c].map((machine) => machine.run("apt-get install pg-replica")));
    const token = tokenIn(await a.run("pg_replica setup --yes --site east --set pg_replica.failover_timeout_ms=8000"));
    await a.sql("CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE UNLOGGED TABLE cache AS SELECT 42");
    await a.run("pg_replica config allow samenet --ssl --user app --yes");
    const dryRun = `pg_replica setup --dry-run --join ${token}`;
    assert.match(await b.run(`${dryRun} --node-id a`, { status: 2 }), /already running/);
    assert.match(await b.run(`${dryRun} --set work_mme=1MB`, { status: 2 }), /unrecognized.*work_mme/);
    await b.run(`${dryRun} --set work_mem=1MB; test ! -e /var/lib/pg_replica`);
    const locale = (name: string) => a.sql(`UPDATE pg_database SET datctype = '${name}' WHERE datname = 'template0'`);
    await locale("xx_XX.UTF-8");
    const join = `pg_replica setup --yes --join ${token}`;
    assert.match(await c.run(join, { status: 2 }), /needs locale "xx_XX.UTF-8", which this machine lacks/);
    await locale("C.UTF-8");
    await b.run(`pg_replica setup --yes --site west --join ${token}`);
    await c.run(join);
    assert.equal(await c.run(askAddress("$(pg_replica uri --user app 2>/dev/null)")), a.address);
  });

  test("a node does not inherit the primary's site", async () => {
    assert.deepEqual(await Promise.all([a, b, c].map((one) => one.sql("SHOW pg_replica.site"))), ["east", "west", ""]);
  });

  test("a node that is sized differently has not drifted, and the cluster configuration overrides the sizes", async () => {
    await c.run(
      `sed -i "s/^work_mem.*/work_mem = 3MB/" ~postgres/pg_replica/pg_replica_memory.conf; pg_replica reload c`,
    );
    await c.waitForRows("SHOW work_mem", "3MB");
    assert.doesNotMatch(await c.run("pg_replica doctor -f json || true"), /"drift"/);
    await a.run("pg_replica config set work_mem=6MB --yes");
    await c.waitForRows("SHOW work_mem", "6MB");
  });

  test("a restart in place applies a new setting and keeps unlogged tables", async () => {
    await b.run("pg_replica config set work_mem=9MB shared_buffers=32MB --yes");
    await b.run("pg_replica restart a --in-place --yes");
    assert.equal(await a.sql("SHOW shared_buffers; TABLE cache"), "32MB\n42");
  });

  test("reinit clones from a standby", async () => {
    await a.waitForCommand("pg_replica reinit c --source b --dry-run");
    await a.run("pg_replica reinit c --source b --wait --timeout 2min --yes");
    assert.equal(await c.sql("SHOW work_mem"), "9MB");
    assert.doesNotMatch(await c.log(), /(cannot|could not) copy/);
  });

  test("HAProxy starts while the primary's name does not resolve, and finds it later", needs("haproxy"), async () => {
    await c.run(`echo 'nameserver 127.0.0.1' > /etc/resolv.conf
      pg_replica haproxy | sed 's/${a.address}:/a.test:/' | haproxy -c -f /dev/stdin
      pg_replica haproxy --dns | sed 's/${a.address}:/a.test:/' > /run/haproxy.cfg
      haproxy -D -f /run/haproxy.cfg &> /var/log/haproxy.log`);
    await c.waitForCommand(askAddress("postgresql://app@127.0.0.1:5001/postgres"));
    // The IPv6 address would lead to another node.
    await c.run(`dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --host-record=a.test,${a.address},::1`);
    await expectRoute(5000, a);
  });

  test("the data nodes' certificates name the loopback address", async () => {
    const login = (host: string) =>
      askAddress(
        `postgresql://app@${host}/postgres?hostaddr=${b.address}&sslmode=verify-full&sslrootcert=${files}/ca.crt`,
      );
    const files = "/var/lib/pg_replica";
    for (const host of ["127.0.0.1", "localhost", "[::1]"]) await b.run(login(host));
  });

  test("a pooled address in session mode follows a switchover", needs("pgbouncer"), async () => {
    await c.run("pg_replica proxy setup --user app --pool-mode session --primary-port 5010 --read-port 5011");
    await expectRoute(6432, a);
    await c.run("pg_replica switchover --candidate b --yes");
    await expectRoute(6432, b);
  });

  test("doctor names a rollback on the node whose agent keeps exiting, and its advice adds the node again", async () => {
    const state = "~postgres/pg_replica/pg_replica/pgsql_tmp.keep";
    await c.run(`cp -a ${state} /run/earlier`);
    await b.run("pg_replica config set work_mem=7MB --yes");
    await c.waitForRows("SHOW work_mem", "7MB");
    // The new lease takes a heartbeat, which tells the others what c has stored even if c is the leader.
    await b.run("pg_replica switchover --yes --candidate a");
    await c.crash();
    await c.run(`rm -r ${state}; cp -a /run/earlier ${state}; pg_replica setup --timeout 1 || true`);
    await c.waitForCommand("! pg_replica doctor", /was rolled back.*\nhint: .*"pg_replica setup --join TOKEN"/);
    await c.run(`pg_replica setup --yes --join ${tokenIn(await b.run("pg_replica token create"))}`);
    await a.waitForRows(
      "SELECT count(*), count(*) FILTER (WHERE state = 'streaming') FROM pg_replica.members()",
      "3|2",
    );
  });

  test("a node that leaves keeps the loopback address in its certificate", async () => {
    await c.run("pg_replica leave --yes");
    const certificate = "openssl x509 -in /var/lib/pg_replica/node.crt -noout";
    await c.run(`${certificate} -checkend ${10 * 365 * 86_400}`);
    assert.match(await c.run(`${certificate} -ext subjectAltName`), /DNS:localhost, .*IP Address:127\.0\.0\.1/);
  });
});
