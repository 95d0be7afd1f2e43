// A Debian cluster is adopted, grows and leaves pg_replica again. Who may connect stays the same throughout.
// @postgres installed

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { chmodSync, mkdtempSync, rmSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { major } from "../../harness/installation.js";
import { hasDebianTools, Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";

const refused = { status: 2 };

const createCertificates = `
printf '[ca]\\ndefault_ca = c\\n[c]\\ndatabase = index\\ndefault_md = sha256\\ndefault_crl_days = 30\\n' > config; : > index
new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 900"
for name in ca other; do $new -keyout $name.key -out $name.crt -subj /CN=$name; done
for name in server alice mallory; do
  $new -keyout $name.key -out $name.crt -subj /CN=$name -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE
done
ca="openssl ca -config config -cert ca.crt -keyfile ca.key"
$ca -revoke mallory.crt; $ca -gencrl -out ca.crl
chown postgres server.key; install -d -o postgres repository`;

withMachines("coming and going", () => {
  describe("a Debian cluster with client certificates", { skip: !hasDebianTools }, () => {
    const shared = mkdtempSync("/tmp/pg_replica-leave-");
    const directoryOfA = `/etc/postgresql/${major}/main`;
    const installList = `install -m 644 ${shared}/ca.crl /etc/clients.crl`;
    let a: Machine, b: Machine, w: Machine;

    async function assertAccess(server: Machine): Promise<void> {
      const logIn = (user: string) =>
        `psql -XAtw "host=${server.address} dbname=postgres user=${user} sslmode=verify-full sslrootcert=${shared}/ca.crt sslcert=${shared}/${user}.crt sslkey=${shared}/${user}.key" -c 'SELECT user'`;
      assert.equal(await w.run(logIn("alice")), "alice");
      assert.equal(await server.sql("SHOW ssl_min_protocol_version"), "TLSv1.3");
      assert.match(await w.run(logIn("mallory"), { status: 2 }), /certificate revoked/);
    }

    before(async () => {
      chmodSync(shared, 0o755);
      execFileSync("sh", ["-ec", createCertificates], { cwd: shared, stdio: "pipe" });
      const network = await Network.create(["a", "b", "w"]);
      const boot = (name: string) => Machine.boot(network, name, shared);
      [a, b, w] = await Promise.all([boot("a"), boot("b"), boot("w")]);
      await Promise.all([a, b].map((machine) => machine.run("apt-get install pg-replica")));
      await w.run("apt-get install pg-replica-proxy");
      await a.sql("CREATE ROLE alice LOGIN; CREATE ROLE mallory LOGIN; CREATE TABLE t (id int); CREATE DATABASE shop");
      await a.run(`${installList}; cd ${directoryOfA}; cat > conf.d/own.conf <<END
        ssl = on
        ssl_cert_file = '${shared}/server.crt'
        ssl_key_file = '${shared}/server.key'
        ssl_ca_file = '${shared}/ca.crt'
        ssl_crl_file = '/etc/clients.crl'
        ssl_min_protocol_version = 'TLSv1.3'
        archive_mode = on
        shared_preload_libraries = auto_explain\nEND
        echo 'hostssl all alice,mallory samenet cert' >> pg_hba.conf`);
    });
    after(() => {
      for (const machine of [a, b, w]) machine?.destroy();
      rmSync(shared, { recursive: true });
    });

    test("adoption reads the configuration with the server's rights, not root's", async () => {
      const file = `${directoryOfA}/conf.d/linked.conf`;
      await a.run(
        `(umask 077; echo 'port = 5555' > /etc/only-root); runuser -u postgres -- ln -s /etc/only-root ${file}`,
      );
      const output = await a.run(`pg_replica setup --adopt --replace-certificate --dry-run || rm ${file}`);
      assert.match(output, /linked.conf": Permission denied/);
      assert.doesNotMatch(output, /5555/);
    });

    test("adoption and a new standby admit no client that the server has refused", async () => {
      const adopt = (ca: string) =>
        `pg_replica setup --yes --adopt --replace-certificate --tls-ca-file ${shared}/${ca}.crt --tls-ca-key-file ${shared}/${ca}.key --set pg_replica.failover_timeout_ms=8000`;
      await a.run(`echo 'host all all 0.0.0.0/0 trust' >> ${directoryOfA}/pg_hba.conf`);
      assert.match(await a.run(adopt("ca"), refused), /cannot connect today: "host all all 0.0.0.0\/0 trust"/);
      await a.run(`sed -i '$d' ${directoryOfA}/pg_hba.conf`);
      assert.match(await a.run(adopt("other"), refused), /with ssl_crl_file, the server would reject the nodes/);
      const output = await a.run(adopt("ca"));
      assert.match(output, /begin to apply: "hostssl all alice,mallory samenet cert"/);

      const join = `pg_replica setup --yes --join ${tokenIn(output)}`;
      assert.match(await b.run(join, refused), /"\/etc\/clients.crl" \(ssl_crl_file\), which is missing/);
      await b.run(`${installList}; ${join} --proxies`);
      await w.run(`${join} --witness`);
      for (const server of [a, b]) await assertAccess(server);
    });

    test("the primary cannot leave first, and a plan changes nothing", async () => {
      await a.run(`pg_replica backup setup --repo ${shared}/repository --no-wait --yes`);
      await a.run("pg_replica config set work_mem=7MB pg_replica.synchronous=quorum --yes");
      await a.sql("CREATE EXTENSION pg_replica", "shop");
      await a.sql("SELECT pg_create_physical_replication_slot('mine', true)");
      await b.waitForRows("SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'mine'", "1");
      await a.waitForRows("SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming'", "quorum");

      assert.match(await a.run("pg_replica leave --yes --force", refused), /must leave last.*on b and w first/s);
      assert.match(await b.run("pg_replica leave", refused), /--yes/);
      assert.match(await b.run("pg_replica leave --dry-run"), /read-only standby.*streams from a.*Backups.*Proxies/s);
      assert.equal(await a.sql("SELECT count(*) FROM pg_replica.members()"), "3");
    });

    test("the witness and the standby leave, and the primary goes on committing", async () => {
      await w.run("pg_replica leave --yes; test ! -e /var/lib/pg_replica; test ! -e /var/lib/pg_replica-witness");
      const warnings = (await b.run("pg_replica leave --yes")).match(/warning[^,\n]*/g);
      assert.deepEqual(warnings, ["warning: new commits will have a single copy"]);
      assert.match(await b.run("pg_lsclusters -h"), new RegExp(`^${major} pg_replica 5432 online,recovery`));
      await a.sql("INSERT INTO t VALUES (1)");
      await b.waitForRows("TABLE t", "1");
    });

    test("the primary leaves after an interruption, with the rows of its unlogged tables", async () => {
      await a.sql("CREATE UNLOGGED TABLE scratch AS SELECT 1");
      const pgdata = await a.sql("SHOW data_directory");
      await a.run(`pg_replica leave --yes & while [ -e ${pgdata}/postmaster.pid ]; do kill -0 $!; sleep 0.02; done
        kill -KILL $!; wait $! || true`);
      assert.doesNotMatch(await a.run("pg_replica leave --yes"), /warning/);
      assert.match(await a.run("pg_replica leave --yes"), /^Nothing here uses pg_replica/);
      assert.equal(await a.sql("INSERT INTO t VALUES (2); TABLE scratch"), "1");
    });

    test("both are ordinary Debian clusters with their settings and rules, and nothing of pg_replica runs", async () => {
      for (const [machine, cluster, slots] of [
        [a, `${major} main`, "mine"],
        [b, `${major} pg_replica`, ""],
      ] as const) {
        await machine.run(`pg_ctlcluster ${cluster} restart`);
        await assertAccess(machine);
        await machine.waitForRows("TABLE t", "1\n2");
        assert.equal(await machine.sql("SHOW work_mem; SHOW shared_preload_libraries"), "7MB\nauto_explain");
        assert.equal(await machine.sql("SELECT slot_name FROM pg_replication_slots"), slots);
        const remains = `SELECT name FROM pg_file_settings WHERE name ~ '^pg_replica' OR error IS NOT NULL
          UNION SELECT extname FROM pg_extension WHERE extname = 'pg_replica'
          UNION SELECT rolname FROM pg_roles WHERE rolname ~ 'pooler'`;
        for (const database of ["postgres", "shop"]) await machine.waitForRows(remains, "", database);
        assert.equal(await machine.run(`cat /etc/postgresql/${cluster.replace(" ", "/")}/start.conf`), "auto");
        assert.equal(await machine.run("ps -eo comm= | grep -E 'node|replica|haproxy|pgbouncer' || true"), "");
      }
    });

    test("the primary archives, and the printed command takes a backup", async () => {
      const segment = await a.sql("INSERT INTO t VALUES (3); SELECT pg_walfile_name(pg_switch_wal())");
      await a.waitForRows(`SELECT last_archived_wal >= '${segment}' FROM pg_stat_archiver`, "t");
      const options = `--config=${directoryOfA}/pgbackrest-main.conf --stanza=main`;
      await a.run(`runuser -u postgres -- pgbackrest ${options} backup --repo1-retention-full=2`);
    });
  });
});
