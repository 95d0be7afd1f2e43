// `pg_replica setup` beyond the installation guide: adoption, own CAs, witnesses, bad tokens, interruptions and renewal.
// @postgres installed
// @long

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { formatJoinToken, parseJoinToken } from "../../../src/transport/join-token.js";
import { createAuthority, createRequest, generateKey, issueCertificate } from "../../../src/transport/pki.js";
import { bindir, major } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { hasDebianTools, Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";
import { createBelongings } from "../../support/belongings.js";

const refused = { status: 2 };
const dayMs = 86_400_000;
const slowLease = "--set pg_replica.failover_timeout_ms=8000";
const stop = "pid=$(cat /run/pg_replica.pid); kill $pid; while [ -e /proc/$pid ]; do sleep 0.1; done";

const createIntermediateCa = `
new="-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 900"
openssl req -x509 $new -keyout root.key -out root.crt -subj /CN=root
openssl req -x509 $new -keyout ca.key -out ca.crt -subj /CN=databases -CA root.crt -CAkey root.key
cat root.crt ca.crt > chain.crt`;

/** Runs a command until the path exists, and then kills it. */
function killedAt(command: string, path: string): string {
  return `${command} & until [ -e ${path} ]; do kill -0 $!; sleep 0.02; done; kill -KILL $!; wait $! || true`;
}

/** The machine's node may not know a leader yet, if another node has just started or stopped. */
async function createToken(machine: Machine): Promise<string> {
  const create = async () => ({ token: tokenIn(await machine.run("pg_replica token create")) });
  return (await waitFor(`${machine.name} to create a token`, create, 120_000, 500)).token;
}

async function agentPid(machine: Machine): Promise<string> {
  return [...(await machine.log()).matchAll(/agent started with PID (\d+)/g)].at(-1)?.[1] ?? assert.fail("no agent");
}

withMachines("setup", () => {
  /** Visible to root on every machine. */
  const shared = mkdtempSync("/tmp/pg_replica-setup-");
  const authority = { ca: `${shared}/chain.crt`, caKey: `${shared}/ca.key` };
  const machines: Machine[] = [];
  const network = Network.create(["a", "b", "c", "w", "x", "y"]);
  execFileSync("sh", ["-ec", createIntermediateCa], { cwd: shared, stdio: "pipe" });
  process.on("exit", () => rmSync(shared, { recursive: true }));

  async function install(name: string): Promise<Machine> {
    const machine = await Machine.boot(await network, name, shared);
    machines.push(machine);
    await machine.run("apt-get install pg-replica");
    return machine;
  }

  function destroyAll(): void {
    for (const machine of machines.splice(0)) machine.destroy();
  }

  /** Returns the path of a new key and certificate, without ".key" and ".crt". */
  async function issue({ name, address }: Machine, days: number): Promise<string> {
    const base = `${shared}/${name}`;
    writeFileSync(`${base}.key`, generateKey());
    const request = await createRequest(`${base}.key`);
    writeFileSync(`${base}.crt`, await issueCertificate(authority, request, { name, host: address }, days * dayMs));
    return base;
  }

  async function replaceCertificate(machine: Machine, days: number): Promise<void> {
    await machine.run(
      `for end in key crt; do cp ${await issue(machine, days)}.$end /var/lib/pg_replica/node.$end; done`,
    );
  }

  async function waitUntilServed(machine: Machine): Promise<void> {
    const served = `openssl s_client -starttls postgres -connect ${machine.address}:5432 </dev/null 2>/dev/null`;
    await machine.waitForCommand(
      `${served} | openssl x509 | diff - <(openssl x509 -in /var/lib/pg_replica/node.crt)`,
      /^$/,
    );
  }

  describe("an adopted Debian cluster with an intermediate CA", { skip: !hasDebianTools }, () => {
    let a: Machine, b: Machine, c: Machine, w: Machine;
    let token = "";
    const asShop = (from: Machine, to: Machine) =>
      from.run(`PGPASSWORD=secret psql -XAt -h ${to.address} -U shop postgres -c 'TABLE orders' -c 'SHOW work_mem'`);

    before(async () => {
      [a, b, c, w] = await Promise.all([install("a"), install("b"), install("c"), install("w")]);
      await a.sql(`SET password_encryption = 'scram-sha-256'; CREATE ROLE shop LOGIN PASSWORD 'secret';
        CREATE TABLE orders AS SELECT 42 AS id; GRANT ALL ON orders TO shop`);
      await a.run(`cd /etc/postgresql/${major}/main
        echo 'host all shop samenet scram-sha-256' >> pg_hba.conf
        printf 'work_mem = 7MB\nwal_level = logical\nshared_preload_libraries = auto_explain\n' > conf.d/shop.conf`);
    });
    after(destroyAll);

    test("bad options and dry runs change nothing", async () => {
      const cases: Array<[string, RegExp]> = [
        ["--yes", /contains data.*--adopt/s],
        ["--adopt", /--yes/],
        ["--yes --adopt --locale C", /--locale cannot be used, because an adopted database keeps its own/],
        ["--port 6000 --dry-run --locale xx_XX", /invalid locale name "xx_XX"/],
        ["--yes --adopt 9/other", /could not find the cluster/],
        ["--yes --adopt --address 10.77.0.99", /not an address of this machine/],
        [`--yes --adopt --tls-ca-file ${shared}/root.crt --tls-ca-key-file ${authority.caKey}`, /no CA certificate/],
      ];
      for (const [options, message] of cases)
        assert.match(await a.run(`pg_replica setup ${options}`, refused), message);
      const environment = `/etc/postgresql/${major}/main/environment`;
      await a.run(`echo "BUCKET = 'x'" >> ${environment}`);
      assert.match(await a.run("pg_replica setup --yes --adopt", refused), /variables .*: BUCKET\nhint: Move them/);
      await a.run(`sed -i /BUCKET/d ${environment}`);
      assert.match(await a.run("pg_replica setup --adopt --dry-run"), /'auto_explain, ?pg_replica'/);
      await a.run("test ! -e /etc/pg_replica; test ! -e /var/lib/pg_replica; pg_lsclusters | grep online");
    });

    test("adoption keeps the data, and repeating it restarts nothing", async () => {
      const setup = `pg_replica setup --yes --adopt --name shop --tls-ca-file ${authority.ca} --tls-ca-key-file ${authority.caKey} ${slowLease}`;
      // One setting is only on the server's command line.
      await a.run(`pg_ctlcluster ${major} main restart -o "-c max_prepared_transactions=2"`);
      const sql = (statement: string) => a.sql(statement);
      const expectBelongings = await createBelongings(sql);
      await sql("CREATE UNLOGGED TABLE cache AS SELECT 7");
      token = tokenIn(await a.run(setup));
      await expectBelongings(sql);
      assert.equal(await sql("TABLE cache"), "7");
      await sql("ROLLBACK PREPARED 'undecided'");
      await sql("DROP TABLE cache; SELECT pg_drop_replication_slot('feed'), pg_drop_replication_slot('receiver')");
      assert.equal(await asShop(b, a), "42\n7MB");
      assert.match(await a.run("pg_replica config show"), /name: shop/);
      const started = await a.sql("SELECT pg_postmaster_start_time()");
      const tokens = await a.run("pg_replica token list");
      const repeated = JSON.parse(await a.run(`${setup} --format json 2> /dev/null`));
      assert.deepEqual(repeated, { changed: false, node: "a", token: null, ignored: [] });
      assert.doesNotMatch(await a.run(`${setup} --no-token`), /pgr1\./);
      assert.equal(await a.run("pg_replica token list"), tokens);
      const text = await a.run(`${setup} --name other`);
      assert.match(text, /already set up.*--name is ignored/s);
      assert(parseJoinToken(tokenIn(text)));
      assert.match(await a.run("pg_replica setup --node-id other", refused), /with --node-id a/);
      assert.equal(await a.sql("SELECT pg_postmaster_start_time()"), started);
    });

    test("a bad token gets a specific error and no credentials", async () => {
      const contents = parseJoinToken(token) ?? assert.fail();
      const expired = await a.run("pg_replica token create --ttl 1s");
      const { token: revoked } = JSON.parse(await a.run("pg_replica token create --format json"));
      await a.run(`pg_replica token revoke ${revoked}`);
      await a.waitForCommand("pg_replica token list", /expired/);
      const cases: Array<[string, RegExp]> = [
        [token.slice(0, -3), /incomplete or mistyped/],
        [formatJoinToken({ ...contents, secret: "0".repeat(40) }), /not known to this cluster/],
        [formatJoinToken({ ...contents, caHash: "0".repeat(64) }), /CA of the node .* does not match/],
        [expired, /has expired/],
        [revoked, /has been revoked/],
        [`${token} --node-id a`, /node "a" is already running/],
        [`${token} --set work_mem=lots`, /work_mem/],
      ];
      for (const [bad, message] of cases)
        assert.match(await b.run(`pg_replica setup -y --join ${bad}`, refused), message);
      await a.run("cd /var/lib/pg_replica; cp -p cluster.secret former; openssl rand -hex 32 > cluster.secret");
      assert.match(await b.run(`pg_replica setup -y --join ${token}`, refused), /revoked by a change of the cluster/);
      await a.run("cd /var/lib/pg_replica; mv former cluster.secret");
      assert.equal(await b.run("ls /var/lib/pg_replica"), "node.key");
      assert.match(await b.run("pg_lsclusters"), /online/);
    });

    test("an interrupted join is repeatable with its single-use token, which no other machine can use", async () => {
      await a.run(`pg_replica token create > ${shared}/token`);
      const join = `pg_replica setup --yes --join-file ${shared}/token`;
      await b.run(killedAt(`${join} --max-rate 100kB`, "~postgres/pg_replica/pg_replica/staging"));
      assert.match(await c.run(join, refused), /already been used/);
      // Another name needs another certificate, so each of these presents the token again.
      await b.run(killedAt(`${join} --node-id typo`, "~postgres/pg_replica/postgresql.conf"));
      await b.run(`${join} --node-id b`);
      assert.equal(await asShop(a, b), "42\n7MB");
      assert.match(await b.sql("SHOW wal_level; SHOW shared_preload_libraries"), /^logical\nauto_explain/);
      for (const machine of [a, b]) assert.equal(await machine.sql("SHOW shared_buffers"), "128MB");
    });

    test("a witness gets neither the CA key nor passwords", async () => {
      assert.match(await w.run(`echo ${token} | pg_replica setup --yes --witness --join -`), /Failover would work now/);
      assert.doesNotMatch(await w.run("ls /var/lib/pg_replica"), /ca\.key|pgpass/);
      assert.match(await w.run("runuser -u postgres -- pg_replica list"), /witness/i);
    });

    test("after the loss of the first node, certificates renew without a restart", async () => {
      a.destroy();
      await b.waitForRows("UPDATE orders SET id = 42 RETURNING id", "42");
      const identity = () => b.sql("SELECT pg_postmaster_start_time(), token FROM pg_replica.status()");
      const original = await identity();
      for (const machine of [b, w]) {
        await replaceCertificate(machine, 20);
        await machine.run("kill -HUP $(cat /run/pg_replica.pid)");
        const isRenewed = async () => /renewed this node's certificate/.test(await machine.log());
        await waitFor(`${machine.name} to renew its certificate`, isRenewed, 120_000);
        await machine.run(`openssl x509 -in /var/lib/pg_replica/node.crt -checkend ${300 * 86_400}`);
      }
      await b.run("pg_replica certificate renew");
      await waitUntilServed(b);
      assert.equal(await identity(), original);
    });

    test("the server loads a certificate that an agent installed just before it exited", async () => {
      await replaceCertificate(b, 365);
      await b.run(`kill -KILL ${await agentPid(b)}`);
      await waitUntilServed(b);
    });

    test("a node whose certificate expired while it was down renews it, and can admit a replacement", async () => {
      await b.run(stop);
      await replaceCertificate(b, -0.5);
      await b.run("pg_replica setup");
      await c.run(`pg_replica setup --yes --node-id a --join ${await createToken(w)}`);
      assert.equal(await asShop(w, c), "42\n7MB");
    });

    test("a node that lost its disk joins again, but only with a token", async () => {
      await c.run(stop);
      // The agent outlives the service. It holds the node's ports, and writes to the data directory.
      await c.waitForCommand(`test ! -e /proc/${await agentPid(c)}`);
      await c.run("mv /var/lib/postgresql/pg_replica /var/lib/postgresql/lost");
      assert.match(await c.run("pg_replica setup --yes", refused), /is empty/);
      // A reinstalled machine has no record of having been a node.
      const records = "for directory in /etc/pg_replica /var/lib/pg_replica";
      await c.run(`${records}; do mv $directory $directory.lost; done`);
      assert.match(await c.run("pg_replica setup --yes", refused), /appears to be a member of a running cluster/);
      await c.run(`${records}; do rm -rf $directory; mv $directory.lost $directory; done`);
      await b.waitForCommand(`pg_replica list | grep -F ${c.address}`, /unreachable/);
      await c.run(`pg_replica setup --yes --join ${await createToken(b)}`);
      assert.equal(await asShop(w, c), "42\n7MB");
    });

    test("a witness whose certificate has expired gets a new one with a token", async () => {
      await w.run(stop);
      await replaceCertificate(w, -0.5);
      const output = await w.run(`pg_replica setup --join ${await createToken(c)}`);
      assert.match(output, /Node "w" is running/);
    });

    test("the CA is replaced by the documented steps", async () => {
      writeFileSync(`${shared}/new.key`, generateKey());
      writeFileSync(`${shared}/new.crt`, await createAuthority(`${shared}/new.key`));
      const reload = "kill -HUP $(cat /run/pg_replica.pid)";
      const onEach = async (step: string) => {
        for (const machine of [b, c, w]) await machine.run(`cd /var/lib/pg_replica; ${step}`);
      };
      await onEach(`cat ${shared}/new.crt >> ca.crt; ${reload}`);
      await onEach(`[ ! -e ca.key ] || cp ${shared}/new.key ca.key`);
      // The signal does not wait for the reload, without which the witness rejects the data nodes' new certificates.
      for (const machine of [b, c, w]) await machine.waitForCommand("pg_replica certificate renew");
      await onEach(`cp ${shared}/new.crt ca.crt; ${reload}`);
      // The first node never returned, so doctor still warns of lost commits. Any other finding fails --strict.
      await w.waitForCommand("pg_replica doctor --strict", /Failover would work now/);
    });

    test("a witness that was down during its removal and a rotation joins again, on another port", async () => {
      await w.run(stop);
      assert.match(
        await w.run("pg_replica list", { status: 1 }),
        /Node "w" is stopped. Start it with "pg_replica setup"/,
      );
      await b.waitForCommand("pg_replica remove w --yes --keep-credentials");
      await b.run("pg_replica rotate secret --yes");
      await w.run("pg_replica setup --timeout 1", { status: 1 });
      await w.waitForCommand("pg_replica doctor || true", /credentials do not appear to match.*setup --join TOKEN/);
      const join = `pg_replica setup --yes --join ${await createToken(b)} --address ${w.address}`;
      assert.match(await w.run(`${join} --raft-port 8008`, refused), /port 8008 is given twice/);
      assert.match(await w.run(`${join} --raft-port 7401`), /as a new member.*Node "w" is running/s);
      await b.run(`pg_replica list --host ${w.address}:7401`);
      assert.doesNotMatch(await w.run(`${join} --raft-port 7401`), /new member|restarted/);
    });
  });

  describe("a cluster with externally issued certificates", () => {
    let x: Machine;
    let token = "";
    const own = (base: string) => `--tls-cert-file ${base}.crt --tls-key-file ${base}.key`;
    after(destroyAll);

    test("setup continues after it was killed during initdb, and doctor warns before expiry", async () => {
      x = await install("x");
      const initdb = "--locale C --encoding LATIN1 --wal-segsize 2 --no-data-checksums --waldir /var/lib/wal";
      const tls = `--tls-ca-file ${authority.ca} ${own(await issue(x, 20))}`;
      const setup = `pg_replica setup --yes -D '/var/lib/my data' --port 6000 ${tls} ${slowLease} ${initdb}`;
      await x.run(killedAt(setup, "'/var/lib/my data/setup.unfinished/base'"));
      const output = await x.run("pg_replica setup --yes");
      assert.match(output, /WARNING node x.*certificate expires on.*:6000/s);
      assert.match(output, /are permanent.*Encoding +LATIN1.*Sort order +C .*2 MB.*checksums +off/s);
      const show = ["server_encoding", "wal_segment_size", "data_checksums"]
        .map((name) => `-c 'SHOW ${name}'`)
        .join(" ");
      const chosen = `runuser -u postgres -- psql -XAt -p 6000 ${show} 2> /dev/null; readlink '/var/lib/my data/pg_wal'`;
      assert.equal(await x.run(chosen), "LATIN1\n2MB\noff\n/var/lib/wal");
      assert.match(await x.run("pg_replica setup --encoding UTF8", refused), /--encoding cannot be changed/);
      assert.match(await x.run("pg_replica certificate renew", refused), /does not issue certificates/);
      token = tokenIn(output);
    });

    test("an existing standby is adopted with its own certificate", async () => {
      const y = await install("y");
      const backup = `${bindir}/pg_basebackup -p 6000 -c fast -X fetch -Ft -D -`;
      await x.run(`runuser -u postgres -- ${backup} > ${shared}/base.tar`);
      await y.run(`install -d -o postgres -m 700 /var/lib/copy; tar -C /var/lib/copy -xf ${shared}/base.tar`);
      const join = `pg_replica setup --yes --join ${token} --adopt -D /var/lib/copy`;
      assert.match(await y.run(join, refused), /does not issue certificates/);
      assert.match(await y.run(`${join} ${own(`${shared}/x`)}`, refused), /not valid for "y"/);
      assert.doesNotMatch(await y.run(`${join} ${own(await issue(y, 365))}`), /cloning/);
      await x.waitForCommand("pg_replica list", /streaming/);
    });

    test("a renewed certificate is installed by a repeated setup, and by the agent if it can read the original", async () => {
      const publish = async (...ends: string[]) => {
        for (const end of ends) await x.run(`install -o postgres -m 600 ${shared}/x.${end} /var/lib/own.${end}`);
      };
      await issue(x, 100);
      await publish("key", "crt");
      const setup = `pg_replica setup --tls-ca-file ${authority.ca} ${own("/var/lib/own")} -f json 2> /dev/null`;
      for (const changed of [true, false]) assert.equal(JSON.parse(await x.run(setup)).changed, changed);
      // A certificate's start is known only to the second.
      await x.run("sleep 1");
      await issue(x, 200);
      await publish("crt");
      assert.match(await x.run("pg_replica doctor || true"), /renewed certificate is not in use: .* is not the key of/);
      await publish("key");
      const served = `openssl s_client -starttls postgres -connect ${x.address}:6000 </dev/null 2>/dev/null`;
      await x.waitForCommand(`${served} | openssl x509 | diff - <(openssl x509 -in /var/lib/own.crt)`, /^$/);
    });
  });
});
