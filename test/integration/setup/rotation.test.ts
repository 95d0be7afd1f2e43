// `pg_replica rotate` on a cluster that `setup` created, in quorum mode, with a witness, a pooler and writing clients.
// @long
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { after, test as nodeTest } from "node:test";
import { bindir } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";

const files = "/var/lib/pg_replica";
const pooler = "/var/lib/pg_replica-proxy";
const pgdata = "/var/lib/postgresql/pg_replica";
const stop =
  "kill $(cat /run/pg_replica.pid); while kill -0 $(cat /run/pg_replica.pid) 2>/dev/null; do sleep 0.1; done";
const refused = { status: 2 };
const warnings = "pg_replica doctor --format tsv | grep -w credentials || true";

/** With the files in `copy`, which belong to root. */
const remote = (to: Machine, cert = "node") =>
  `--host ${to.address} --secret-file /run/copy/cluster.secret --tls-ca-file /run/copy/ca.crt --tls-cert-file /run/copy/${cert}.crt --tls-key-file /run/copy/${cert}.key`;
const login = (to: Machine, user: string, more = "sslcert=/run/copy/node.crt sslkey=/run/copy/node.key") =>
  `psql -XAtw "host=${to.address} dbname=postgres user=${user} passfile=/run/copy/pgpass sslmode=require ${more}"`;

let hasFailed = false;

/** Each test builds on the previous one, and would only wait for its time limits after a failure. */
function test(name: string, body: () => Promise<void>): void {
  nodeTest(name, async () => {
    assert(!hasFailed, "an earlier test has failed");
    hasFailed = true;
    await body();
    hasFailed = false;
  });
}

withMachines("rotating the credentials", () => {
  let network: Network;
  let a: Machine, b: Machine, c: Machine, w: Machine;
  let oldToken = "";

  const digests = (machine: Machine) => machine.run(`cd ${files}; sha256sum cluster.secret ca.crt ca.key pgpass`);
  const put = (machine: Machine, file: string, text: string) => machine.run(`cat > ${file} <<'END'\n${text}\nEND`);
  const written = async () => Number(await a.sql("SELECT count(*) FROM writes"));
  /** pgbench opens a connection for each transaction, and exits at the first error. */
  const startWriters = (primary: Machine) =>
    a.run(`echo 'INSERT INTO writes DEFAULT VALUES' > /run/insert.sql; : > /run/writers
      for target in "host=${primary.address} sslmode=verify-full sslrootcert=/run/client-ca.crt" "host=127.0.0.1 port=6432"; do
        PGPASSWORD=secret ${bindir}/pgbench -n -C -R 4 -T 600 -f /run/insert.sql "$target user=app dbname=postgres" &>> /run/writers.log &
        echo $! >> /run/writers
      done`);
  const stopWriters = async () => {
    await a.waitForRows(`SELECT count(*) > ${(await written()) + 6} FROM writes`, "t");
    const log = await a.run("cat /run/writers.log; for pid in $(cat /run/writers); do kill $pid; done");
    assert.doesNotMatch(log, /error|abort|fatal/i);
  };

  after(() => {
    for (const machine of [a, b, c, w]) machine?.destroy();
    network?.close();
  });

  test("doctor warns that a node has the credentials if its removal has kept them", async () => {
    assert(existsSync("/usr/sbin/pgbouncer"), "pgbouncer is missing; install Debian's package");
    network = await Network.create(["a", "b", "c", "w"]);
    const boot = (name: string) => Machine.boot(network, name);
    [a, b, c, w] = await Promise.all([boot("a"), boot("b"), boot("c"), boot("w")]);
    await Promise.all([a, b, c, w].map((machine) => machine.run("apt-get install pg-replica")));
    await a.run("pg_replica setup --yes --set pg_replica.failover_timeout_ms=8000 --set pg_replica.synchronous=quorum");
    oldToken = tokenIn(await a.run("pg_replica token create --uses 5"));
    await a.sql("CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE TABLE writes (); GRANT ALL ON writes TO app");
    await a.run("pg_replica config allow samenet --ssl --yes");
    await b.run(`pg_replica setup --yes --join ${oldToken}`);
    await c.run(`pg_replica setup --yes --join ${oldToken}`);
    await w.run(`pg_replica setup --yes --witness --join ${oldToken}`);
    await a.run(`cp ${files}/ca.crt /run/client-ca.crt`);
    for (const machine of [a, b]) {
      await machine.run(
        `printf "pg_replica.http_tls_%s_file = '${files}/node.%s'\\n" cert crt key key >> ${pgdata}/pg_replica.conf`,
      );
      await machine.sql("SELECT pg_reload_conf()");
      await a.waitForCommand(
        `curl -sf --cacert ${files}/ca.crt https://${machine.address}:8008/cluster`,
        new RegExp(`https://${machine.address}`),
      );
    }
    await a.run(`pg_replica proxy setup --bind 127.0.0.1 --user app --server-ca ${files}/ca.crt --cacert ${files}/ca.crt
      echo 'server_lifetime = 0' >> ${pooler}/local.ini; kill -HUP $(cat ${pooler}/pgbouncer.pid)`);
    await a.waitForCommand(
      "PGPASSWORD=secret psql -XAt 'host=127.0.0.1 port=6432 user=app dbname=postgres' -c 'SELECT 1'",
    );

    assert.match(await a.run("pg_replica remove c --yes --keep-credentials"), /pg_replica rotate all/);
    // The removal can commit without this node.
    await b.waitForCommand(
      warnings,
      /removed node "c" still has the database passwords, the cluster secret and the CA/,
    );
    // With the CA's key, the machine can also have a certificate in a member's name.
    await c.run(`${stop}; cp -r ${files} /run/copy; cd /run/copy
      openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout b.key -subj /CN=b |
        openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 1 -extfile <(echo subjectAltName=DNS:b) -out b.crt`);
    await c.run(
      `pg_replica list ${remote(a, "b")}; ${login(a, "replicator")} -c ''; ${login(a, "postgres", "")} -c ''`,
    );
  });

  test("files that the agent cannot replace and programs that would be locked out are refused", async () => {
    const before = await digests(a);
    await b.run(`chmod 400 ${files}/pgpass`);
    const readOnly = await a.run("pg_replica rotate all --yes", refused);
    assert.match(readOnly, /passwords on node "b": .*pgpass" is read-only[\s\S]*pg_replica rotate secret ca/);
    await b.run(`chmod 600 ${files}/pgpass`);
    await c.run(`${login(b, "replicator")} -c 'SELECT pg_sleep(600)' &> /run/session.log &`);
    await b.waitForRows("SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(600)'", "1");
    assert.match(
      await a.run("pg_replica rotate all --yes", refused),
      new RegExp(`"psql" at ${c.address} as replicator`),
    );
    assert.equal(await digests(a), before);
    assert.match(await a.run("pg_replica operation list"), /no operation has been started/);
  });

  test("while the old credentials are still valid, only members are admitted", async () => {
    await startWriters(a);
    assert.match(
      await w.run("pg_replica rotate ca --yes --timeout 45"),
      /has both the old and the new CA[\s\S]*rotate --confirm/,
    );
    for (const cert of ["node", "b"])
      assert.match(await c.run(`pg_replica list ${remote(a, cert)} || true`), /does not have the key of a node/);
    assert.match(await a.run("pg_replica remove w --yes || true"), /credential rotation\) is at step 3/);
    await a.run("pg_replica restart b --dry-run");
    await w.run(`test ! -e ${files}/next-ca.key; ! grep -r "PRIVATE KEY" ${files}/rotation.json`);
    assert.match(await a.run("pg_replica token create"), /credential rotation\) was canceled/);
    // The removed machine has the secret, so it could have fetched the staged key after the cancellation.
    assert.match(await a.run("pg_replica rotate --confirm --yes", { status: 1 }), /has created another CA/);
    await a.run("pg_replica operation cancel --yes");
    assert.match(await a.run(warnings), /the rotation of the CA was not finished/);
  });

  test("a rotation of everything fails no write, and ends doctor's warnings", async () => {
    const abandoned = await a.run(`cat ${files}/next-ca.crt`);
    const waiting = await b.run("pg_replica rotate all --force --yes --timeout 45");
    assert.match(waiting, /new password: replicator, postgres[\s\S]*replaced the cluster secret[\s\S]*--confirm/);
    await a.run(`cp ${files}/ca.crt /run/new.crt; mv /run/new.crt /run/client-ca.crt`);
    await a.run(`cp ${files}/ca.crt ${pooler}/server-ca.crt; kill -HUP $(cat ${pooler}/pgbouncer.pid)`);
    const done = await a.run("pg_replica rotate --confirm --yes");
    assert.match(done, /replaced the CA[\s\S]*only you can replace[\s\S]*backup repository/);
    assert.match(done, /Keys: [0-9a-f]{12} \(used by a:6432\)/);
    await stopWriters();
    const isReused = (await a.run(`cat ${files}/ca.crt`)).includes(abandoned);
    assert(!isReused, "a CA must not be used if its key was staged while the removed node had the secret");
    assert.equal(await digests(b), await digests(a));
    await a.waitForCommand("pg_replica doctor", /Failover would work/);
    assert.equal(await a.run(warnings), "");
    for (const machine of [a, b, w]) {
      // Each node deletes this file when it learns that the rotation has ended.
      await machine.waitForCommand(`! ls -A ${files} | grep peer-keys`);
      assert.doesNotMatch(await machine.run(`ls -A ${files}`), /rotation|peer-keys|next|^\./m);
    }
  });

  test("the proxy trusts only the new CA, and a server-ca.crt without it stops a switchover", async () => {
    const newCa = await a.run(`cat ${files}/ca.crt`);
    const hasOnlyNewCa = async () => {
      const { ca } = JSON.parse(await a.run(`cat ${pooler}/follow.json`)).trust;
      return ca.trim() === newCa || String(ca);
    };
    await waitFor("the pooler to drop the old CA", hasOnlyNewCa, 120_000);
    assert.doesNotMatch(await a.run("pg_replica doctor || true"), /pooler/);
    await put(a, `${pooler}/server-ca.crt`, await c.run("cat /run/copy/ca.crt"));
    assert.match(
      await a.run("pg_replica switchover --dry-run", refused),
      /new login to node "b".*certificate verify failed/,
    );
    await a.run(`cp ${files}/ca.crt ${pooler}/server-ca.crt; pg_replica switchover --dry-run`);
  });

  test("no credential on the removed machine is accepted after the rotation", async () => {
    assert.match(await c.run("cat /run/session.log"), /terminating connection due to administrator command/);
    // Clients get the new CA's certificate, so it is no secret.
    await put(c, "/run/copy/ca.crt", await a.run("cat /run/client-ca.crt"));
    for (const to of [a, w]) {
      for (const cert of ["node", "b"]) await c.run(`! pg_replica list ${remote(to, cert)}`);
    }
    for (const to of [a, b]) {
      assert.match(await c.run(`${login(to, "replicator")} -c ''`, refused), /unknown ca|SSL/);
      assert.match(await c.run(`${login(to, "postgres", "")} -c ''`, refused), /password authentication failed/);
    }
    // Each old credential is also useless together with the new other ones.
    for (const file of ["cluster.secret", "pgpass"])
      await put(a, `/run/old.${file}`, await c.run(`cat /run/copy/${file}`));
    const withOld = (file: string) =>
      `rm -rf /run/copy; cp -r ${files} /run/copy; cat /run/old.${file} > /run/copy/${file}`;
    await a.run(`${withOld("cluster.secret")}; ${login(b, "replicator")} -c ''; ${login(b, "postgres", "")} -c ''`);
    await a.run(`! pg_replica list ${remote(b)}`);
    await a.run(`${withOld("pgpass")}; pg_replica list ${remote(b)}`);
    assert.match(await a.run(`${login(b, "replicator")} -c ''`, refused), /password authentication failed/);
    assert.doesNotMatch(await a.run("pg_replica token list"), /valid/);
    await c.run(`rm -rf ${files} /etc/pg_replica /var/lib/postgresql/pg_replica*`);
    assert.match(await c.run(`pg_replica setup --yes --join ${oldToken}`, refused), /does not match the join token/);
  });

  test("no new secret is in the data, the Raft state, a log, a report or an output", async () => {
    const secrets = await a.run(
      `cd ${files}; cat cluster.secret; cut -d: -f5 pgpass; grep -v -e ----- ca.key | head -1`,
    );
    await a.run(`cd /run; pg_replica report --output report.tgz --log /var/log/pg_replica.log; tar -xzOf report.tgz > report.txt
       pg_replica history > history.txt
      pg_replica operation show --format json > operation.txt`);
    for (const machine of [a, b, w]) {
      await put(machine, "/dev/shm/secrets", secrets);
      const places = "/var/lib/postgresql/p* /var/lib/pg_replica-witness /var/log /run/*.txt /proc/[0-9]*/cmdline";
      assert.equal(await machine.run(`LC_ALL=C grep -rlsF -f /dev/shm/secrets ${places} || true`), "");
    }
  });

  test("a machine joins while a rotation waits for clients, which keep the CA that they were given", async () => {
    await a.run("pg_replica rotate ca --yes --timeout 45");
    const given = await a.run(`cat ${files}/next-ca.crt`);
    await c.run(`pg_replica setup --yes --join ${tokenIn(await a.run("pg_replica token create"))}`);
    await a.waitForCommand("pg_replica rotate --confirm --dry-run");
    assert.match(await a.run("pg_replica rotate --confirm --yes --timeout 45"), /replaced the CA/);
    assert.equal(await c.run(`cat ${files}/ca.crt`), given);
    assert.equal(await digests(c), await digests(a));
  });

  for (const what of ["all --confirm", "password"]) {
    test(`a node that is skipped by "rotate ${what}" enrolls again and keeps its data`, async () => {
      const inode = `stat -c %i ${pgdata}/PG_VERSION`;
      const before = await c.run(`${inode}; ${stop}`);
      await a.waitForCommand(`pg_replica rotate ${what} --dry-run || true`, /node "c" is unreachable[\s\S]*--skip c/);
      assert.match(
        await a.run(`pg_replica rotate ${what} --skip c --yes --timeout 45`),
        /Node c was skipped.*setup --join TOKEN/,
      );
      assert.match(await a.run(warnings), /node "c" was skipped by a rotation/);
      const join = `pg_replica setup --join ${await a.run("pg_replica token create --uses 2")}`;
      assert.match(await c.run(join), /has received the cluster's current credentials/);
      assert.equal(await digests(c), await digests(a));
      assert.equal(await c.run(inode), before);
      await a.waitForRows("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "2");
      assert.doesNotMatch(await b.run(join), /has received/);
    });
  }

  test("remove shuts the machine out, and removes it even while that is impossible", async () => {
    await c.run(`rm -rf /run/copy; cp -r ${files} /run/copy`);
    await w.run(stop);
    await a.waitForCommand("pg_replica rotate secret --dry-run || true", /node "w" is unreachable/);
    assert.match(
      await a.run("pg_replica remove c --yes", { status: 1 }),
      /c was removed, but still has .*node "w" is unreachable[\s\S]*pg_replica rotate password secret/,
    );
    await c.run(`${stop}; pg_replica list ${remote(a)}; ${login(a, "replicator")} -c ''`);

    assert.match(await a.run("pg_replica remove w --yes"), /rotation is complete[\s\S]*pg_replica rotate ca/);
    assert.match(await c.run(`pg_replica list ${remote(a)} || true`), /secret/);
    for (const role of ["replicator", "postgres"])
      assert.match(await c.run(`${login(a, role)} -c ''`, refused), /password authentication failed/);
    assert.match(await a.run(warnings), /still have the CA/);
  });
});
