// `pg_replica secure` on clusters that `init` and `join` created.
// @long
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, afterEach, test } from "node:test";
import { bindir } from "../../harness/installation.js";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";

const files = "/var/lib/pg_replica";
const home = "/var/lib/postgresql";
const pgdata = `${home}/data`;
const asPostgres = `runuser -u postgres -- env PGDATA=${pgdata}`;
const cli = `${asPostgres} pg_replica`;
const refused = { status: 2 };
/** It looks like one that `setup` generates. */
const password = "ab".repeat(24);
const [, createDirectory = "", secure = ""] =
  /^(install -d [^#]*)#.*\n(pg_replica secure[^#]*)#/m.exec(readFileSync("docs/setup/migration.md", "utf8")) ?? [];

withMachines("securing a running cluster", () => {
  const network = Network.create(["a", "b", "c", "w", "u", "x", "y", "m", "n"]);
  const machines: Machine[] = [];
  const boot = async (name: string): Promise<Machine> => {
    const machine = await Machine.boot(await network, name);
    machines.push(machine);
    return machine;
  };
  afterEach(() => {
    for (const machine of machines.splice(0)) machine.destroy();
  });
  after(async () => (await network).close());

  test("a cluster that declined TLS gains TLS, join tokens and rotation without a failed write", async () => {
    const [a, b, c, w] = await Promise.all([boot("a"), boot("b"), boot("c"), boot("w")]);
    for (const machine of [a, b, c, w]) {
      await machine.run(`ln -s ${bindir}/{pg_*,postgres,psql} /run/bin; cd ${home}; umask 077
        echo ${"cd".repeat(32)} > secret; echo ${password} > password; echo '*:*:*:postgres:${password}' > passfile
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout own.key -out own.crt -subj /CN=db
        chown postgres *`);
    }
    const peers = [a, b, w].map(({ name, address }) => `${name}=${address}:7400`).join();
    const identity = ({ name }: Machine) => `--node-id ${name} --peers ${peers} --secret-file ${home}/secret`;
    const dsn = ({ address }: Machine) => `host=${address} user=postgres dbname=postgres passfile=${home}/passfile`;
    const options = (machine: Machine) =>
      `${identity(machine)} --advertise-dsn '${dsn(machine)}' --failover-timeout-ms 8000 --set pg_replica.synchronous=quorum`;
    const start = (command: string) =>
      `setpriv --reuid postgres --regid postgres --init-groups env HOME=${home} pg_replica ${command} &>> /var/log/pg_replica.log & echo $! > /run/node.pid`;
    const startWitness = () => w.run(start(`witness --state-dir ${home}/witness ${identity(w)}`));
    const query = (machine: Machine, sql: string, more = "") =>
      `${asPostgres} psql -XAtw '${dsn(machine)} ${more}' -c "${sql}"`;
    await a.run(
      `${cli} init ${options(a)} --pwfile ${home}/password --set ssl=off; ${start(`supervise -D ${pgdata}`)}`,
    );
    const join = `${cli} join ${options(b)} --from ${a.address} --wait 2min`;
    assert.match(await b.run(join, refused), /first to replicate over the network[\s\S]*add --set ssl=off/);
    await b.run(`${join} --set ssl=off --dry-run`);
    const follow = `${cli} init --node-id c --peers c=${c.address} --advertise-dsn '${dsn(c)}' --upstream ${a.address}`;
    assert.match(await c.run(`! ${follow}`), /To replicate without TLS, use --upstream '.*sslmode=disable'/);
    await b.run(`${join} --advertise-dsn '${dsn(b)} sslmode=disable' --set ssl=on --set ssl_cert_file=${home}/own.crt --set ssl_key_file=${home}/own.key
      ${start(`supervise -D ${pgdata}`)}`);
    await startWitness();
    await a.waitForCommand(`${cli} doctor`, /Failover would work now: b/);

    assert.match(await a.run(`${cli} doctor`), /lacks TLS between the agents, join tokens.*pg_replica secure/);
    assert.match(await a.run(`${cli} token create`, refused), /pg_replica secure/);
    assert.match(await a.run(`${cli} secure --yes`, refused), /is missing or not writable[\s\S]*install -d/);
    for (const machine of [a, b, w]) await machine.run(createDirectory);
    await a.run(query(a, "ALTER SYSTEM SET ssl = off"));
    assert.match(
      await a.run(`${cli} secure --yes`, refused),
      /auto.conf" line \d+ would override the new value of ssl/,
    );
    await a.run(query(a, "ALTER SYSTEM RESET ssl"));
    assert.equal(await a.run(`ls -A ${files}`), "");

    await a.run(query(a, "REVOKE ALL ON DATABASE postgres FROM PUBLIC"));
    // pgbench opens a connection for each transaction, and exits at the first error.
    await a.run(`${query(a, "CREATE TABLE writes ()")}; echo 'INSERT INTO writes DEFAULT VALUES' > /run/insert.sql
      ${bindir}/pgbench -n -C -R 3 -T 900 -f /run/insert.sql '${dsn(a)} sslmode=disable' &> /run/writer.log & echo $! > /run/writer`);
    // The standby cannot replay the new role, so the first run stays unfinished.
    await b.run(query(b, "SELECT pg_wal_replay_pause()"));
    await a.run(`${cli} secure --yes &> /run/secure.log &`);
    await a.waitForCommand(`cat /run/secure.log; ${query(a, "SELECT rolname FROM pg_roles")}`, /replicator_/);
    await a.run(`${cli} operation cancel --yes`);
    // After a pause beyond max_standby_streaming_delay, replay can cancel the very statement that has resumed it.
    await b.waitForCommand(query(b, "SELECT true, pg_wal_replay_resume()"), /^t/);
    const ca = await a.run(`cat ${files}/ca.crt`);
    for (const command of ["doctor --strict", "token create", "rotate secret --yes"])
      assert.match(await a.run(`${cli} ${command}`, refused), /"pg_replica secure" has not finished/);

    await w.run("kill $(cat /run/node.pid)");
    await a.waitForCommand(`${cli} secure --dry-run || true`, /node "w" is unreachable/);
    await startWitness();
    await b.waitForCommand(`${cli} secure --dry-run`, /Node b keeps its ssl_cert_file/);
    assert.match(await b.run(`${asPostgres} ${secure}`), /The cluster now has TLS/);
    assert.match(await a.run(`${asPostgres} ${secure}`), /already keeps every node's credentials/);
    assert.equal(await w.run(`cat ${files}/ca.crt`), ca);
    assert.equal(await w.run(`ls ${files} | xargs`), "ca.crt cluster.json cluster.secret node.crt node.json node.key");
    const streams = query(a, "SELECT usename, client_dn FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)");
    await a.waitForCommand(streams, /^replicator_\w+\|\/CN=b$/);
    for (const { address } of [a, w]) {
      assert.match(await b.run(`${cli} list --host ${address} --secret-file ${home}/secret || true`), /TLS/);
    }
    await c.run(`curl -sf http://${a.address}:8008/primary`);

    // A machine that was removed during "secure" still has this file.
    const unfinished = { clusterId: "", node: "c", isOwnRole: true, optional: { what: "tls", isUsed: false } };
    await c.run(`${createDirectory}; echo '${JSON.stringify(unfinished)}' > ${files}/securing.json`);
    await c.run(`pg_replica setup --yes --join ${tokenIn(await b.run(`${cli} token create`))}`);
    await w.run("kill $(cat /run/node.pid)");
    await a.waitForCommand(`${cli} rotate all --skip w --dry-run`);
    assert.match(
      await a.run(`${cli} rotate all --skip w --confirm --yes`),
      /new password: replicator_\w+\n[\s\S]*is complete/,
    );
    assert.match(await w.run("pg_replica setup --yes", refused), /belongs to node "w", which setup did not create/);
    const catchUp = `pg_replica setup --yes --join ${tokenIn(await a.run(`${cli} token create --uses 2`))}`;
    await b.run(`echo ${"ef".repeat(32)} >> ${files}/cluster.secret`);
    for (const machine of [b, w]) {
      assert.match(await machine.run(catchUp), /current credentials. Start it/);
      assert.equal(await machine.run(`cat ${files}/cluster.secret`), await a.run(`cat ${files}/cluster.secret`));
    }
    await startWitness();
    await a.waitForCommand(`${cli} rotate secret --dry-run`);
    await b.run(query(b, "SELECT", `sslmode=verify-ca sslrootcert=${home}/own.crt`));
    const written = await a.run(query(a, "SELECT count(*) FROM writes"));
    await a.waitForCommand(query(a, `SELECT count(*) > ${written} FROM writes`), /^t$/);
    assert.doesNotMatch(await a.run("cat /run/writer.log; kill $(cat /run/writer)"), /error|abort|fatal/i);
    for (const machine of [a, b]) assert.doesNotMatch(await machine.log(), /restarting the agent/);

    await a.run(`${cli} switchover --candidate b --yes`);
    await b.waitForCommand(
      query(b, "SELECT count(*) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) WHERE ssl"),
      /^2$/,
    );
    await b.waitForCommand(`${cli} doctor`, /^(?![\s\S]*(lacks|credentials))/);
  });

  test("new nodes verify one another by the password, also beside a root.crt, until secure gives them a CA", async () => {
    const [m, n] = await Promise.all([boot("m"), boot("n")]);
    for (const machine of [m, n]) {
      await machine.run(`ln -s ${bindir}/{pg_*,postgres,psql} /run/bin; cd ${home}; umask 077; ${createDirectory}
        echo ${"cd".repeat(32)} > secret; echo ${password} > password; echo '*:*:*:postgres:${password}' > .pgpass; mkdir .postgresql
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout /run/key -out .postgresql/root.crt -subj /CN=other
        chown -R postgres secret password .pgpass .postgresql`);
    }
    const options = ({ name, address }: Machine) =>
      `--node-id ${name} --peers m=${m.address},n=${n.address} --secret-file ${home}/secret --advertise-dsn 'host=${address} user=postgres' --failover-timeout-ms 8000`;
    const start = `${cli} supervise &>> /var/log/pg_replica.log &`;
    await m.run(`${cli} init ${options(m)} --pwfile ${home}/password; ${start}`);
    await n.run(`${cli} join ${options(n)} --from ${m.address} --wait 2min; ${start}`);
    await m.waitForCommand(`${cli} switchover --candidate n --dry-run`);
    await m.run(`${cli} switchover --candidate n --yes`);
    const streams = "SELECT client_dn IS NOT NULL FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) WHERE ssl";
    await n.waitForRows(streams, "f");

    const askForPassword = async (method: string) => {
      await n.run(`sed -i -E '/^hostssl replication/s/[a-z0-9-]+$/${method}/' ${pgdata}/pg_hba.conf`);
      await n.sql("SELECT pg_reload_conf()");
    };
    await askForPassword("password");
    await n.waitForCommand(`${cli} doctor || true`, /channel binding required/);
    await askForPassword("scram-sha-256");

    await n.waitForCommand(`${cli} secure --dry-run`);
    assert.doesNotMatch(await n.run(`${cli} secure --yes`), /keeps its ssl_cert_file/);
    await n.waitForRows(streams, "t");
  });

  test("a standby cluster with its own peer certificates and no secret keeps its role, and streams over TLS", async () => {
    const [upstream, x, y] = await Promise.all([boot("u"), boot("x"), boot("y")]);
    const newKey = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
    const ca = await upstream.run(
      `cd /run; openssl req -x509 ${newKey} -keyout key -out crt -subj /CN=own 2> log; cat key crt`,
    );
    for (const machine of [upstream, x, y]) {
      await machine.run(`ln -s ${bindir}/{pg_*,postgres,psql} /run/bin; cd ${home}; umask 077; ${createDirectory}
        echo '${ca}' > ca.pem; openssl x509 -in ca.pem -out ca.crt
        openssl req ${newKey} -keyout key -subj /CN=node |
          openssl x509 -req -CA ca.pem -set_serial 1 -extfile <(echo subjectAltName=DNS:${machine.name}) -out crt
        echo secret > password; printf '%s\\n' '*:*:*:postgres:secret' '*:*:*:rep:a\\:b' > .pgpass; chown postgres * .pgpass`);
    }
    const options = (self: Machine, ...others: Machine[]) =>
      `--node-id ${self.name} --peers ${[self, ...others].map(({ name, address }) => `${name}=${address}`)} --replication-user rep \\
        --advertise-dsn 'host=${self.address} user=postgres' --failover-timeout-ms 8000 \\
        --tls-cert-file ${home}/crt --tls-key-file ${home}/key --tls-ca-file ${home}/ca.crt`;
    const start = `${cli} supervise &>> /var/log/pg_replica.log &`;
    await upstream.run(`${cli} init ${options(upstream)} --pwfile ${home}/password
      echo 'host all,replication rep samenet scram-sha-256' >> ${pgdata}/pg_hba.conf; ${start}`);
    await upstream.waitForCommand("curl -sf localhost:8008/primary");
    await x.run(`${cli} init ${options(x, y)} --upstream 'host=${upstream.address} user=rep'; ${start}`);
    await y.run(`${cli} join ${options(y, x)} --from ${x.address} --wait 2min; ${start}`);
    const streams = "SELECT usename, client_dn FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)";
    await x.waitForRows(streams, "rep|");
    for (const sender of [upstream, x])
      await sender.waitForRows("SELECT DISTINCT ssl FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)", "t");
    await y.waitForCommand(`${cli} secure --dry-run`);
    await y.run(`${cli} secure --yes`);
    await x.waitForRows(streams, "rep|/CN=y");
    await x.waitForRows("SHOW ssl_cert_file", `${files}/node.crt`);
    await x.run(`${cli} rotate secret ca --confirm --yes; ${cli} token create`);
    await upstream.sql("CREATE TABLE later AS SELECT 1");
    await y.waitForRows("TABLE later", "1");
  });
});
