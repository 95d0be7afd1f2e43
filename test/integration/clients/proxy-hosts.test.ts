// An application's host that has containers, and that uses two clusters.
// @postgres installed
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";

const refused = { status: 2 };

withMachines("the proxies on an application's host", () => {
  let network: Network;
  let production: Machine, staging: Machine, standby: Machine, web: Machine;

  const tokenOf = async (node: Machine) => node.run("pg_replica proxy token --user app 2>/dev/null");
  const setUp = (token: string, options = "") => `echo ${token} | pg_replica proxy setup --token-file - ${options}`;
  const urlAt = (port: number) => `postgresql://app@127.0.0.1:${port}/postgres`;
  const askServer = (url: string) => `env PGPASSWORD=secret psql -XAt '${url}' -c 'SELECT host(inet_server_addr())'`;

  after(() => {
    for (const machine of [production, staging, standby, web]) machine?.destroy();
    network?.close();
  });

  test("another token of the same cluster is accepted", async () => {
    network = await Network.create(["production", "staging", "standby", "web"]);
    const boot = (name: string) => Machine.boot(network, name);
    [production, staging, web] = await Promise.all([boot("production"), boot("staging"), boot("web")]);
    for (const node of [production, staging]) {
      await node.run("apt-get install pg-replica");
      await node.run(
        "pg_replica setup --yes --node-id db1 --set pg_replica.failover_timeout_ms=10000 --set max_connections=20",
      );
      await node.sql("CREATE ROLE app LOGIN PASSWORD 'secret'");
      await node.run("pg_replica config allow samenet --ssl --user app --yes");
    }
    await web.run("apt-get install pg-replica-proxy");
    await web.run(setUp(await tokenOf(production)));
    await web.run(setUp(await tokenOf(production)));
    assert.equal(await web.run(askServer(urlAt(5000))), production.address);
    assert.match(await web.run("cat /var/log/pg_replica-proxy.log"), /primary address: db1/);
  });

  test("a container on a network that appears later connects with the printed URL, and other hosts do not", async () => {
    const summary = await web.run("pg_replica proxy setup --containers 10.88.0.0/16");
    const url = /postgresql:\S+/.exec(summary)?.[0] ?? assert.fail(summary);
    assert.match(url, /@10.88.0.1:5000\/postgres\?sslmode=verify-ca&/);
    await web.run(`ip netns add container; ip link add containers up type veth peer name eth0 netns container
      ip address add 10.88.0.1/16 dev containers
      ip -n container address add 10.88.0.2/16 dev eth0; ip -n container link set eth0 up`);
    for (const port of [5000, 5001, 6432]) {
      const atPort: string = url.replace("5000", String(port));
      assert.equal(await web.run(`ip netns exec container ${askServer(atPort)}`), production.address);
      assert.equal(await web.run(askServer(urlAt(port))), production.address);
      const error = await staging.run(askServer(urlAt(port).replace("127.0.0.1", web.address)), refused);
      assert.match(error, /closed the connection|Connection reset|login rejected/);
    }
    await production.waitForCommand("pg_replica list", /127\.0\.0\.1 on web/);
    assert.doesNotMatch(await production.run("pg_replica list"), /machine is lost/);
  });

  test("another cluster's token is refused, and its advice starts a second proxy", async () => {
    const token = await tokenOf(staging);
    await web.run(setUp(token, "--dry-run"), refused);
    const refusal = await web.run(setUp(token), refused);
    assert.match(refusal, new RegExp(`cluster at ${staging.address}:8008.*cluster at ${production.address}:8008`));
    const second = /add "(--directory .*?)"/.exec(refusal)?.[1]?.replace("NAME", "staging") ?? assert.fail(refusal);
    await web.run(setUp(token, second));
    assert.equal(await web.run(askServer(urlAt(5000))), production.address);
    assert.equal(await web.run(askServer(urlAt(5010))), staging.address);
  });

  test("doctor checks both proxies, a stopped one keeps its ports, and leave removes only one", async () => {
    assert.match(await web.run("pg_replica doctor --strict"), /web:6432 accepts connections.*web:6442 accepts/);
    await web.run("kill $(cat /var/lib/pg_replica-proxy-staging/haproxy.pid)");
    const report = await web.run("pg_replica doctor", refused);
    assert.match(report, /web:6432 accepts connections.*web:6442 does not work/);
    assert.match(report, /"pg_replica proxy setup --directory \/var\/lib\/pg_replica-proxy-staging"/);
    assert.match(await web.run("pg_replica proxy setup --primary-port 5010", refused), /5010 is in use by .*-staging/);
    await web.run("pg_replica leave --pooled-port 6442 --yes; test ! -e /var/lib/pg_replica-proxy-staging");
    for (const port of [5010, 6442]) assert.match(await web.run(askServer(urlAt(port)), refused), /Connection refused/);
    await web.run("pg_replica doctor --strict");
  });

  test("--move takes the proxy to the other cluster, and leaves no session on the former one", async () => {
    const sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND application_name = 'old'";
    await web.run(`(sleep 600 | PGPASSWORD=secret PGAPPNAME=old psql -X ${urlAt(5000)}) &> /dev/null &`);
    await production.waitForRows(sessions, "1");
    await web.run(setUp(await tokenOf(staging), "--move"));
    for (const port of [5000, 5001, 6432]) await web.waitForCommand(askServer(urlAt(port)), RegExp(staging.address));
    await production.waitForRows(sessions, "0");
  });

  test("an installation updates the units that run its former commands, and no others", async () => {
    const [own, units] = ["/var/lib/pg_replica-proxy", "/etc/systemd/system"];
    await web.run(`mkdir -p ${units}; cp ${own}/*.service ${units}; cd ${units}
      sed -i -E 's/ proxy (follow|check-machine) / pgbouncer \\1 /' pg_replica-*.service
      grep -q ' pgbouncer follow ' pg_replica-pgbouncer-6432-follow.service
      echo 'ExecStart=/opt/other/pg_replica pgbouncer follow --directory /other' > pg_replica-pgbouncer-7432-follow.service
      ln -s /dev/null pg_replica-haproxy-7432.service
      pg_replica proxy migrate
      for unit in pg_replica-*-6432*.service; do cmp $unit ${own}/$unit; done
      grep -q ' pgbouncer follow ' pg_replica-pgbouncer-7432-follow.service
      rm pg_replica-*.service`);
  });

  test("a standalone PgBouncer that ignored the access rules applies them, and proxy setup converts it", async () => {
    const directory = "/var/lib/postgresql/pooler";
    await production.run(`pg_replica proxy setup --no-start --directory ${directory} --user app --pool-mode session
      cd ${directory}; rm proxy.json hba.conf haproxy.cfg
      sed -i 's/^auth_type = .*/auth_type = scram-sha-256/; /^auth_hba_file/d' pgbouncer.ini
      start() { setpriv --reuid postgres --regid postgres --init-groups "\${@:2}" &> /var/log/$1.log & echo $! > /run/$1.pid; }
      start pg_replica-pgbouncer-6432 /usr/sbin/pgbouncer ${directory}/pgbouncer.ini
      until test -s pgbouncer.pid; do sleep 0.1; done
      start pg_replica-pgbouncer-6432-follow pg_replica proxy follow --directory ${directory}`);
    const pooled = askServer(urlAt(6432).replace("127.0.0.1", production.address));
    await web.waitForCommand(pooled, RegExp(production.address));
    const editRules = async (script: string) => {
      await production.run(`sed -i '${script}' ${await production.sql("SHOW hba_file")}`);
      await production.sql("SELECT pg_reload_conf()");
    };
    await editRules(`1i host all app ${web.address}/32 reject`);
    await web.waitForCommand(`! ${pooled}`, /login rejected/);
    await editRules("1d");
    await web.waitForCommand(pooled, RegExp(production.address));
    const convert = `pg_replica proxy setup --directory ${directory}`;
    assert.match(await production.run(convert, refused), /--user or --all-users/);
    assert.match(await production.run(`${convert} --user app`), /session pooling/);
    await web.waitForCommand(pooled, RegExp(production.address));
    await editRules(`1i host all app ${web.address}/32 reject`);
    await web.waitForCommand(`! ${pooled}`, /login rejected/);
  });

  const blamesCluster = (cause: string) => new RegExp(`^The cluster behind proxy web:6432 does not work[^]*${cause}`);
  const doctor = "! pg_replica doctor";

  test("doctor blames neither the proxy nor its lookup role for a full server", async () => {
    const limit = Number(await staging.sql("SHOW max_connections"));
    await web.run(`for n in $(seq ${limit}); do
      PGPASSWORD=secret PGAPPNAME=filler psql -X ${urlAt(5000)} -c 'SELECT pg_sleep(600)' &> /dev/null & done`);
    await web.waitForCommand(doctor, blamesCluster("no free connection.*\\n.*max_connections"));
    await staging.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'filler'");
    await web.waitForCommand("pg_replica doctor --strict");
  });

  test("doctor reports commits that wait, and does not blame the proxy for a missing primary", async () => {
    const token = tokenIn(await staging.run("pg_replica token create"));
    standby = await Machine.boot(network, "standby");
    await standby.run(`apt-get install pg-replica; pg_replica setup --yes --node-id db2 --join ${token}`);
    await staging.waitForRows("SELECT count(*) FROM pg_stat_replication WHERE sync_state <> 'async'", "1");
    await web.waitForCommand("pg_replica doctor");
    const receiver = await standby.sql("SELECT pid FROM pg_stat_wal_receiver");
    await standby.run(`kill -STOP ${receiver}`);
    await web.run(`PGPASSWORD=secret psql -X ${urlAt(5000)} -c 'SELECT lo_create(0)' &> /dev/null &`);
    await web.waitForCommand(doctor, blamesCluster("accepts no writes: commits wait"));
    await standby.run(`kill -CONT ${receiver}`);
    await web.waitForCommand("pg_replica doctor");
    staging.destroy();
    await web.waitForCommand(doctor, blamesCluster("accepts no writes: a majority"));
  });
});
