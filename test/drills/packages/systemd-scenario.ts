// Installs the packages from a repository on machines without Node.js or a compiler, and runs a cluster under systemd.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, afterEach, before, it } from "node:test";
import { trackLog } from "../../harness/logs.js";
import { waitFor } from "../../harness/wait.js";
import { newAddress } from "../advice/addresses.js";
import { Application } from "../advice/application.js";
import { expiredWhileOff } from "../advice/certificates.js";
import type { Cluster } from "../advice/cluster.js";
import { checkEnding } from "../advice/ending.js";
import { Host } from "../advice/host.js";
import { asApplication, installApplicationHost, proxyUnits } from "./application-host.js";
import { connectHost, createBridge } from "./bridge.js";
import { bootableImage, type Release } from "./images.js";
import { type Image, Machine, pollMs, timeoutMs } from "./machine.js";
import { agentProgram, killAgent, mainPid, sql, waitForOutput, waitForRows, whenAllowed } from "./node.js";
import type { Repository } from "./repository.js";
import { addRepository, installPackage, upgradePackages } from "./tutorial-install.js";

export interface Scenario {
  readonly release: Release;
  /** Whether the first node adopts Debian's main cluster. */
  readonly adopt: boolean;
  /** Whether the third node is a witness. */
  readonly witness: boolean;
  readonly publish: () => Promise<Repository>;
}

/** Declares the tests. Call it inside `describe`. */
export function testUnderSystemd({ release, adopt, witness, publish }: Scenario): void {
  const name = `postgresql-${release.major}-pg-replica`;
  const runtime = `/usr/lib/postgresql/${release.major}/lib/pg_replica_runtime/bin/node`;
  const thirdUnit = witness ? "pg_replica-witness" : "pg_replica";
  let repository: Repository;
  let base: Machine, template: Machine, a: Machine, b: Machine, c: Machine, app: Machine;
  let networkOfA: ChildProcess, networkOfB: ChildProcess, networkOfC: ChildProcess, networkOfApp: ChildProcess;
  let drilled: Cluster;
  let url = "";

  let journals = "";

  const waitForHealthy = () =>
    waitForRows(
      b,
      "SELECT role, state FROM pg_replica.members() WHERE raft_role <> 'learner' ORDER BY 1",
      `primary|running\nstandby|streaming\n${witness ? "witness|running" : "standby|streaming"}`,
    );
  const write = (machines: readonly Machine[], id: number) => {
    const insert = (machine: Machine) => sql(machine, `INSERT INTO t VALUES (${id}) ON CONFLICT DO NOTHING`);
    const isWritten = () => Promise.any(machines.map(insert)).then(() => true);
    return waitFor(`row ${id} to be written`, isWritten, timeoutMs, pollMs);
  };
  const waitForApplication = (port = 5000) => {
    const query = () =>
      asApplication(networkOfApp, app.fromOutside(url).replace(":5000", `:${port}`), "SELECT txid_current()");
    return waitFor(`the application to write on port ${port}`, () => query().then(() => true), timeoutMs, pollMs);
  };
  const waitForRow = (machine: Machine, id: number) =>
    waitForRows(machine, `SELECT count(*) FROM t WHERE id = ${id}`, "1");

  before(async () => {
    journals = mkdtempSync(join(tmpdir(), "pgr-"));
    let image: Image;
    [repository, image] = await Promise.all([publish(), bootableImage(release)]);
    const mounts = {
      "/packages": await repository.extract(release.suite, name),
      "/proxy": await repository.extract(release.suite, "pg-replica-proxy"),
    };
    base = new Machine(image);
    await addRepository(base, release, repository);
    template = new Machine(base.snapshot(), mounts);
    await installPackage(template, release, "server", "/packages");
    app = await installApplicationHost(base.snapshot(), release, mounts);
    const bridge = await createBridge();
    const clone = () => new Machine(template.snapshot(), mounts);
    [a, b, c] = [clone(), clone(), clone()];
    networkOfA = await connectHost(bridge, 1);
    await a.boot("a", networkOfA);
    networkOfB = await connectHost(bridge, 2);
    await b.boot("b", networkOfB);
    networkOfC = await connectHost(bridge, 3);
    await c.boot("c", networkOfC);
    networkOfApp = await connectHost(bridge, 4);
    await app.boot("app", networkOfApp);
    for (const machine of [a, b, c, app]) await machine.run("systemctl is-system-running --wait || systemctl --failed");
    drilled = {
      nodes: [
        new Host("a", a, networkOfA, "10.77.0.1"),
        new Host("b", b, networkOfB, "10.77.0.2"),
        new Host("c", c, networkOfC, "10.77.0.3"),
      ],
      app: new Host("app", app, networkOfApp, "10.77.0.4"),
      application: new Application({ network: networkOfApp, machine: app }),
      hasBackups: false,
    };
  });
  // The harness can show only logs that are files on this machine.
  afterEach(async () => {
    for (const [host, machine] of Object.entries({ a, b, c, app })) {
      const path = join(journals, `${host}.log`);
      writeFileSync(path, await machine.run("journalctl -u 'pg_replica*' -n 200 || true"));
      trackLog(path)();
    }
  });
  after(async () => {
    for (const machine of [a, b, c, app, template, base]) await machine?.destroy();
    repository?.close();
    rmSync(journals, { recursive: true, force: true });
  });

  it("the package provides the command and its help, and starts nothing", async () => {
    assert.equal(await a.run("command -v node cc gcc make || true"), "");
    assert.match(await a.run("pg_replica --version 2>&1"), /^[\d.]+$/);
    assert.match(await a.run("zcat /usr/share/man/man1/pg_replica.1.gz"), /^pg_replica switchover /m);
    await a.run("source /usr/share/bash-completion/completions/pg_replica; complete -p pg_replica");
    assert.equal(await a.run("systemctl is-enabled pg_replica pg_replica-witness || true"), "disabled\ndisabled");
  });

  it("setup creates the cluster and enables the units", async () => {
    const create = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
    if (adopt) await sql(a, create);
    const output = await a.run(`pg_replica setup --yes ${adopt ? "--adopt" : ""} 2>&1`);
    const joinCommand = /pg_replica setup --join pgr\S+/.exec(output)?.[0] ?? assert.fail(output);
    assert.doesNotMatch(output + (await b.run(`${joinCommand} --yes 2>&1`)), /\berror\b/i);
    await c.run(`${joinCommand} --yes ${witness ? "--witness" : ""}`);
    await waitForHealthy();
    if (!adopt) await sql(a, create);
    await waitForRow(b, 1);
    assert.equal(await sql(a, "SELECT bool_and(ssl) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)"), "t");
    assert.equal(await sql(a, "SHOW pg_replica.node_path"), "node");
    assert.equal(await agentProgram(a), runtime);
    await c.run(`systemctl is-enabled ${thirdUnit}; systemctl reload ${thirdUnit}; pg_replica doctor`);
  });

  it("one command on a host without PostgreSQL starts the proxies, and prints a URL that works", async () => {
    await sql(a, "CREATE ROLE app LOGIN PASSWORD 'app'; CREATE DATABASE shop OWNER app");
    await a.run("pg_replica config allow 10.77.0.4 --ssl --user app --yes");
    const token = await a.run("pg_replica proxy token --user app --dbname shop");
    url = /postgresql:\S+/.exec(await app.run(`echo ${token} | pg_replica proxy setup --token-file -`))?.[0] ?? "";
    assert.equal(
      url,
      "postgresql://app@127.0.0.1:5000/shop?sslmode=verify-full&sslrootcert=/var/lib/pg_replica-proxy.public/ca.crt",
    );
    assert.equal(await asApplication(networkOfApp, app.fromOutside(url), "SELECT inet_client_addr()"), "10.77.0.4");
    await waitForApplication(6432);
    const repeated = (await app.run("pg_replica proxy setup")).match(/postgresql:\S+/g) ?? [];
    assert.deepEqual(repeated, [url]);
    // The controller makes its trial logins with pg_replica_libpq.
    assert.doesNotMatch(await a.run("pg_replica doctor"), /app:6432/);
  });

  const listed = `${release.major} pg_replica`;
  const clusterOfA = adopt ? `${release.major} main` : listed;

  it("pg_lsclusters and /var/log/postgresql show the node, and a report has its journal", async () => {
    for (const [machine, cluster] of [
      [a, clusterOfA],
      [b, listed],
    ] as const) {
      const pgdata = await sql(machine, "SHOW data_directory");
      const log = "/var/log/postgresql/pg_replica.log";
      assert.equal(await machine.run("pg_lsclusters -h"), `${cluster} 5432 online,recovery postgres ${pgdata} ${log}`);
      for (const file of [log, `/var/log/postgresql/postgresql-${release.major}-main.log`])
        assert.match(await machine.run(`tail -n 1 ${file}`), /journalctl -u pg_replica/);
    }
    await b.run(
      `test -f /etc/postgresql/${release.major}-main.unused/pg_hba.conf -a -d ~postgres/${release.major}/main/base`,
    );
    const report =
      "pg_replica report --output /run/report.tar.gz; tar -xOf /run/report.tar.gz pg_replica-report/log/journal.log";
    assert.match(await b.run(report), /database system is ready to accept read-only connections/);
  });

  it("an upgrade of PostgreSQL's package, a repeated setup and Debian's unsafe commands leave the server running", async () => {
    for (const [machine, cluster] of [
      [a, clusterOfA],
      [b, listed],
    ] as const) {
      const pid = await mainPid(machine);
      for (const command of [`pg_ctlcluster ${cluster} stop`, `pg_dropcluster --stop ${cluster}`])
        await assert.rejects(
          machine.run(command),
          /pg_replica runs this server.*systemctl stop pg_replica.*pg_replica upgrade/,
        );
      await machine.run(
        `pg_replica setup; pg_ctlcluster ${cluster} start; dpkg-reconfigure postgresql-${release.major}`,
      );
      assert.equal(await mainPid(machine), pid);
    }
  });

  it("systemctl and pg_ctlcluster reload, restart, stop and start the real server", async () => {
    const loadTime = "SELECT pg_conf_load_time()";
    for (const command of ["systemctl reload postgresql", `pg_ctlcluster ${listed} reload`]) {
      const earlier = await sql(b, loadTime);
      await b.run(command);
      await waitForRows(b, `${loadTime} > '${earlier}'`, "t");
    }
    const restarts = [
      [b, "systemctl restart postgresql"],
      [a, `pg_ctlcluster ${clusterOfA} restart`],
    ] as const;
    for (const [machine, command] of restarts) {
      const pid = await mainPid(machine);
      await machine.run(command);
      assert(![pid, "0"].includes(await mainPid(machine)), command);
      await waitForHealthy();
    }
    await a.run("systemctl stop postgresql");
    await waitFor("the server to stop", async () => (await mainPid(a)) === "0", timeoutMs, pollMs);
    await a.run("systemctl start postgresql");
    await waitForHealthy();
    await waitForRow(a, 1);
    await waitFor(
      "a to take over",
      () => a.run("pg_replica switchover --candidate a --yes").then(() => true),
      timeoutMs,
      pollMs,
    );
    await waitForHealthy();
  });

  it("after the postmaster is killed, a standby takes over and systemd brings the node back", async () => {
    assert.notEqual(await mainPid(a), "0");
    // A crashed primary recovers in place if no standby has its last commit.
    await waitForRows(a, "SELECT bool_and(replay_lsn >= pg_current_wal_flush_lsn()) FROM pg_stat_replication", "t");
    await a.run(`kill -KILL ${await mainPid(a)}`);
    await write([b, c], 2);
    await waitForRow(a, 2);
    await waitForHealthy();
  });

  for (const scenario of [expiredWhileOff, newAddress]) {
    it(`${scenario.title}, and doctor's advice is enough`, async (t) => {
      t.after(() => drilled.application.stop());
      await drilled.application.connectTo(url);
      await scenario.run(drilled);
      await checkEnding(drilled);
    });
  }

  it("the proxies start at boot, and stop with their package", async () => {
    await app.powerOff();
    await app.boot("app", networkOfApp);
    await waitForApplication();
    const [, key] = /proxy key (\w+)/.exec(await app.run("pg_replica proxy setup")) ?? assert.fail();
    await app.run("dpkg --purge pg-replica-proxy");
    assert.doesNotMatch(await app.run(`systemctl is-active ${proxyUnits} || true`), /^activ/m);
    assert.doesNotMatch(await app.run(`systemctl is-enabled ${proxyUnits} || true`), /enabled/);
    assert.equal(await app.run("find /usr /etc/alternatives -name '*pg?replica*'"), "");
    await b.run(`pg_replica proxy revoke ${key}`);
  });

  it("the package for an application's host leaves the command to a server's package beside it", async () => {
    const [pid, command] = [await mainPid(b), await b.run("readlink -e /usr/bin/pg_replica")];
    for (const step of ["--install --force-depends /proxy/*.deb", "--purge pg-replica-proxy"]) {
      await b.run(`dpkg ${step}; test -e /usr/lib/systemd/system/pg_replica.service`);
      assert.deepEqual([await mainPid(b), await b.run("readlink -e /usr/bin/pg_replica")], [pid, command]);
    }
  });

  it("the primary restarts in place, and the agent that outlives a standby's server votes during a new copy", async () => {
    // The earlier failovers may have chosen any node.
    if ((await sql(a, "SELECT pg_is_in_recovery()")) === "t") await whenAllowed(a, "switchover --candidate a");
    await waitForHealthy();
    await whenAllowed(a, "restart a --in-place");
    await waitForHealthy();
    // An agent that happens to be running a task leaves the voting to a new one.
    const hasStayedUp = async () => {
      await a.run("pg_replica reinit b --wait --yes");
      await waitForHealthy();
      return /stays up on port 7400, and votes until the rejoin/.test(await b.run("journalctl -u pg_replica -n 200"));
    };
    await waitFor("the agent of b to serve prepare", hasStayedUp, timeoutMs, pollMs);
    await write([a], 4);
    await waitForRow(b, 4);
  });

  it("a rule in Debian's pg_hba.conf takes effect, and doctor reports a file that replaces the link", async () => {
    const file = `/etc/postgresql/${release.major}/pg_replica/pg_hba.conf`;
    await b.run(`echo 'local all habit reject' >> ${file}`);
    assert.equal(await sql(b, "SELECT count(*) FROM pg_hba_file_rules WHERE user_name = '{habit}'"), "1");
    await b.run(`sed -i /habit/d ${file} ~postgres/pg_replica/pg_hba.conf`);
    await waitForOutput(b, "pg_replica doctor", new RegExp(`does not read "${file}"\\s+Fix: +Move your lines`));
    await b.run(`rm ${file}`);
  });

  it("after the package is removed and installed again, the node is listed and starts as advised", async () => {
    await b.run(`dpkg --remove ${name}`);
    assert.equal(await b.run("pg_lsclusters -h"), "");
    await b.run("dpkg --install /packages/*.deb");
    assert.match(await b.run("pg_lsclusters -h"), new RegExp(`^${listed} 5432 down`));
    const [, start = ""] = await waitForOutput(b, "pg_replica list", /Node "b" is stopped\. Start it with "(.*?)"/);
    await b.run(start);
    await waitForHealthy();
  });

  it("after a change of port, doctor names the command that moves the node", async () => {
    await sql(b, "ALTER SYSTEM SET port = 5433");
    await b.run("systemctl restart pg_replica");
    const advice = /ERROR node b \(address.*\s+Cause: .*\s+Fix: +Run "(pg_replica setup .*)" on b/;
    const [, move = ""] = await waitForOutput(a, "pg_replica doctor", advice);
    await assert.rejects(b.run("pg_replica setup --yes --address 10.77.0.99"), /not an address of this machine/);
    await b.run(`${move} --yes`);
    assert.match(await b.run("pg_lsclusters -h"), / 5433 online/);
    await waitForHealthy();
    await whenAllowed(a, "switchover --candidate b");
    await write([b], 5);
    await waitForRow(a, 5);
    await waitForHealthy();
  });

  it("the first node, removed before a rotation, knows that and joins again with its data", async () => {
    const inode = `stat -c %i ${await sql(a, "SHOW data_directory")}/PG_VERSION`;
    const original = await a.run(inode);
    await whenAllowed(b, "remove a --keep-credentials");
    await waitForOutput(a, "journalctl -u pg_replica -n 50", /no longer votes/);
    await a.run("systemctl stop pg_replica");
    await whenAllowed(b, "rotate all --confirm");
    const advice = /"a" was removed from its cluster.*pg_replica setup --join TOKEN/s;
    for (const command of ["list", "setup"]) await assert.rejects(a.run(`pg_replica ${command}`), advice);
    await a.run("systemctl start pg_replica");
    const { input = "" } = await waitForOutput(a, "pg_replica doctor", /Cause: node "a" was removed/);
    assert.match(input, advice);
    assert.doesNotMatch(input, /force-quorum|port/);

    const joinCommand = `pg_replica setup --join ${await b.run("pg_replica token create")}`;
    await assert.rejects(a.run(joinCommand), /Add --yes/);
    assert.match(await b.run("pg_replica token list"), /valid/);
    await a.run(`${joinCommand} --yes`);
    await waitForHealthy();
    await write([b], 6);
    await waitForRow(a, 6);
    assert.equal(await a.run(inode), original);
  });

  it("an upgrade from the repository restarts nothing but is reported, and the next agent uses the new runtime", async () => {
    const pids = () => Promise.all([mainPid(a), mainPid(c, thirdUnit)]);
    const original = await pids();
    const update = await repository.publishUpdate(release.suite, name);
    for (const network of [networkOfA, networkOfC]) await repository.serveIn(network);
    for (const machine of [a, c]) {
      await upgradePackages(machine);
      assert.equal(await machine.run(`dpkg-query --show ${name}`), `${name}\t${update}`);
    }
    assert.equal(await agentProgram(a), `${runtime} (deleted)`);
    await killAgent(a);
    await waitFor("a new agent", async () => (await agentProgram(a)) === runtime, timeoutMs, pollMs);
    await waitForHealthy();
    const reported = "SELECT node_id FROM pg_replica.readiness() WHERE problem LIKE '%update of pg_replica' ORDER BY 1";
    await waitForRows(b, reported, "a\nc");
    assert.deepEqual(await pids(), original);
  });

  it("purging the package stops the service cleanly and keeps the data", async () => {
    const pgdata = await sql(a, "SHOW data_directory");
    for (const machine of [a, c]) await machine.run(`dpkg --purge ${name}`);
    assert.deepEqual([await mainPid(a), await mainPid(c, thirdUnit)], ["0", "0"]);
    assert.match(await a.run(`/usr/lib/postgresql/*/bin/pg_controldata ${pgdata}`), /state: +shut down/);
    assert.equal(await a.run("find /usr /etc/alternatives -name '*pg_replica*'"), "");
    // This drops every cluster that Debian lists.
    await b.run(`dpkg --purge ${name} postgresql-${release.major}; test -d ~postgres/pg_replica/base`);
  });

  it("after leave, the servers replicate and start at boot without the package, and no unit of pg_replica is enabled", async () => {
    await a.run("dpkg --install /packages/*.deb; systemctl start pg_replica");
    await c.run(`dpkg --install /packages/*.deb; systemctl start ${thirdUnit}`);
    const servers = witness ? [a] : [a, c];
    await write(servers, 7);
    await whenAllowed(a, "remove b --keep-credentials");
    const [primary, other] = (await sql(a, "SELECT pg_is_in_recovery()")) === "f" ? [a, c] : [c, a];
    const token = await primary.run("pg_replica proxy token --user app");
    await app.run(`dpkg --install /proxy/*.deb; echo ${token} | pg_replica proxy setup --token-file -`);

    for (const machine of [app, other, primary]) await whenAllowed(machine, "leave");
    for (const machine of [a, c, app]) {
      assert.equal(await machine.run("find /etc/systemd/system -name 'pg_replica*'"), "");
      assert.equal(await machine.run("systemctl list-units --state=active --no-legend 'pg_replica*'"), "");
    }
    for (const machine of servers) {
      await machine.run(`dpkg --purge ${name}`);
      await machine.run(`openssl x509 -in /var/lib/pg_replica/node.crt -checkend ${10 * 365 * 86_400}`);
      await machine.powerOff();
      await (machine === a ? a.boot("a", networkOfA) : c.boot("c", networkOfC));
    }
    await write([primary], 8);
    for (const machine of servers) await waitForRow(machine, 8);
    assert.match(await primary.run("pg_lsclusters -h"), / 5432 online postgres /);
    const address = drilled.nodes.find(({ machine }) => machine === primary)?.address;
    const direct = `postgresql://app@${address}/shop?sslmode=require`;
    assert.equal(await asApplication(networkOfApp, direct, "SELECT pg_is_in_recovery()"), "f");
  });
}
