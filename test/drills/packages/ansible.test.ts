// Runs the example playbook over SSH against machines with systemd, which install from a signed repository.
// It does so with Debian's ansible-core and with the newest. PG_REPLICA_DRILL_ANSIBLE selects "debian" or "newest".
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { dirname } from "node:path";
import { after, before, describe, it } from "node:test";
import { bindir } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { intoNamespace } from "../../lab/namespaces.js";
import { Writer } from "../applications/writer.js";
import { holdersOf, imitateUpgrade, offerVersion, Prometheus } from "./ansible-additions.js";
import { type Host, type PlaybookRun, Site } from "./ansible-site.js";
import { asApplication } from "./application-host.js";
import { localRelease, localRepository, withLocalPackage } from "./local-package.js";
import { pollMs, timeoutMs } from "./machine.js";
import { mainPid, sql, waitForOutput, waitForRows, whenAllowed } from "./node.js";
import type { Repository } from "./repository.js";

/** Neither a shell nor Ansible's command module would leave this as it is. */
const awkward = `$HOME ~ "a" 'b'; \`c\` ä`;
const secrets = { password: "password-of-the-app", passphrase: "backup-passphrase", parameter: "key-in-the-config" };
const url =
  "postgresql://app@127.0.0.1:5000/app?sslmode=verify-full&sslrootcert=/var/lib/pg_replica-proxy.public/ca.crt";

const newest = execFileSync("scripts/test-tools/ansible.sh", ["--newest", "--where"], { encoding: "utf8" }).trim();

for (const [name, programs] of Object.entries({ debian: "/usr/bin", newest: dirname(newest) })) {
  const selected = process.env.PG_REPLICA_DRILL_ANSIBLE ?? name;
  const skip = withLocalPackage.skip || (selected !== name && `only ${selected} was selected`);
  describe(`the Ansible role, with the ansible-core "${name}"`, { skip }, () => testRole(programs));
}

function testRole(programs: string): void {
  const release = localRelease ?? assert.fail("no local package");
  const site = new Site(programs);
  let nodes: Host[] = ["db1", "db2", "db3"];
  let repository: Repository;
  let writer: Writer | undefined;
  let firstRun: PlaybookRun;

  const onEach = <T>(hosts: readonly Host[], action: (host: Host) => Promise<T>) => Promise.all(hosts.map(action));
  const files = () => `pg_replica_package_directory=${repository.folder}/apt/pool/${release.suite}`;
  const serverPids = () => onEach(nodes, (host) => mainPid(site.on(host)));
  const list = async (host: Host) => JSON.parse(await site.on(host).run("pg_replica list --format json"));
  /** Ansible wraps its warnings. */
  const warningsOf = ({ output }: PlaybookRun) => output.slice(output.indexOf("[WARNING]")).replace(/\s+/g, " ");
  const applicationUrl = () => site.on("app").fromOutside(`${url}&password=${secrets.password}`);
  const countRows = async () =>
    Number(await asApplication(site.networkOf("app"), applicationUrl(), "SELECT count(*) FROM orders"));
  const waitForHealthy = async () => {
    const voters = "SELECT count(*) FROM pg_replica.members() WHERE raft_role <> 'learner'";
    await waitForRows(site.on("db2"), voters, String(nodes.length));
    await waitForOutput(site.on("db2"), "pg_replica doctor --strict && echo healthy", /^healthy$/m);
  };

  async function succeed(...options: string[]): Promise<PlaybookRun> {
    const run = await site.playbook(...options);
    assert.equal(run.status, 0, run.output.slice(-6000));
    return run;
  }

  async function expectFailure(pattern: RegExp, ...options: string[]): Promise<void> {
    const { status, output } = await site.playbook(...options);
    assert.notEqual(status, 0, output);
    assert.match(output, pattern);
  }

  async function expectNoInstallation(): Promise<void> {
    for (const host of [...nodes, "app"] as const)
      assert.equal(await site.on(host).run("find /etc /usr/bin /var/lib -name '*pg_replica*' -o -name postgresql"), "");
  }

  /** The tutorial's client, which stays connected until it gets an error. */
  function startWriter(): Writer {
    const insert = String.raw`INSERT INTO orders DEFAULT VALUES RETURNING 'ok' \watch 0.3`;
    const loop = `trap 'kill $!; exit' TERM; while :; do ${bindir}/psql -wXAtq "$1" <<< "$2" & wait $!; sleep 1; done`;
    const [program = "", ...args] = [...intoNamespace(site.networkOf("app")), "bash", "-c", loop, "bash"];
    return new Writer("psql", spawn(program, [...args, applicationUrl(), insert]));
  }

  before(async () => {
    repository = await localRepository();
    await site.open(release, repository);
    for (const host of [...nodes, "app"] as const) await site.install(host);
    await site.writeSecrets({
      app_password: secrets.password,
      pg_replica_backup_passphrase: `${secrets.passphrase} ${awkward}`,
      pg_replica_postgres_version: release.major,
      pg_replica_first_node_options: [`--set=app.note=${awkward}`],
      api_key: secrets.parameter,
    });
    site.editInventory("work_mem: 8MB", 'work_mem: 5MB\n          app.api_key: "{{ api_key }}"');
  });
  after(async () => {
    await writer?.stop();
    await site.close();
    repository?.close();
  });

  it("on Ubuntu 22.04, a HAProxy that is too old and a repository without its suite are refused before any change", async () => {
    const app = site.on("app");
    await app.run(
      `rm /etc/os-release; printf '%s\\n' ID=ubuntu 'VERSION_ID="22.04"' VERSION_CODENAME=jammy > /etc/os-release`,
    );
    const state = () => app.run("dpkg-query --show; find /etc/apt /tmp -type f; apt-get -qq update --error-on=any");
    const original = await state();
    await expectFailure(/apt cannot use the repository, so it was not added.*jammy/, "--limit=app");
    await offerVersion(app, "haproxy", "2.4.24-1");
    await expectFailure(/apt offers haproxy 2\.4\.24, but a proxy needs 2\.6 or later/);
    assert.equal(await state(), original);
    await expectNoInstallation();
    await site.install("app");
  });

  it("a pgBackRest that is too old on one node is refused before any node gets a package", async () => {
    await offerVersion(site.on("db3"), "pgbackrest", "2.37-1");
    await expectFailure(
      /apt offers pgbackrest 2\.37, but a backup of PostgreSQL \d+ needs 2\.\d+.* The PGDG repository/,
    );
    await expectNoInstallation();
    await site.install("db3");
  });

  it("--check on empty machines reports the cluster, and changes nothing", async () => {
    const { output } = await succeed("--check", "--diff");
    for (const plan of ["db1 would create", "db2 would join", "db3 would join", "app would get a proxy"])
      assert(output.includes(plan), output);
    await expectNoInstallation();
  });

  it("one command builds the tutorial's cluster, and the application can write", async () => {
    firstRun = await succeed("-vvv", "--diff");
    assert(firstRun.output.includes(`"pg_replica_url": "${url}"`));
    await asApplication(site.networkOf("app"), applicationUrl(), "CREATE TABLE orders (placed time DEFAULT now())");
    writer = startWriter();
    await writer.waitForWrites();
    await waitForHealthy();
    const hosts = (await list("db3")).members.map(({ host }: { host: string }) => host);
    assert.deepEqual(hosts.sort(), ["10.77.0.2", "10.77.0.3", "10.77.0.4"]);
    assert.match(await site.on("db3").run("pg_replica backup list"), /\| full \|/);
    assert.doesNotMatch(await site.on("db3").run("pg_replica token list"), /valid/);
  });

  it("arguments and secrets arrive as they were written", async () => {
    assert.equal(await sql(site.on("db3"), "SHOW app.note; SHOW app.api_key"), `${awkward}\n${secrets.parameter}`);
    const options = await site.on("db3").run("cat ~postgres/pg_replica/pg_replica/pgbackrest.conf");
    assert(options.includes(`repo1-cipher-pass=${secrets.passphrase} ${awkward}\n`));
  });

  it("no secret is in the output of -vvv and --diff, in a journal, or on a command line", async () => {
    const generated = await site.on("db1").run("cd /var/lib/pg_replica; cat cluster.secret; cut -d: -f5 pgpass");
    const journals = await onEach([...nodes, "app"], (host) => site.on(host).run("journalctl --all --output=export"));
    assert.match(journals.join(), /started .*pg_replica', b?'setup'.*--join-file=/);
    assert.match(firstRun.output, /\+postgresql\.parameters\.work_mem: 5MB/);
    for (const text of [firstRun.output, ...journals]) {
      for (const secret of [...Object.values(secrets), ...generated.split("\n")])
        assert(!text.includes(secret), secret);
      assert.doesNotMatch(text, /pgr(proxy)?1\.[\w-]{20}/);
    }
  });

  it("a second run changes nothing, and --check agrees", async () => {
    const state = async () => [await serverPids(), await site.on("db1").run("pg_replica history")];
    const original = await state();
    for (const options of [[], ["--check"]]) {
      const { changed, output } = await succeed(...options);
      assert.deepEqual(changed, { app: 0, db1: 0, db2: 0, db3: 0 }, output);
      assert.doesNotMatch(output, /is a running member|has removed|would remove/);
    }
    assert.deepEqual(await state(), original);
  });

  it("a new port is refused, because it would restart the nodes together", async () => {
    const original = await serverPids();
    const options = '{"pg_replica_setup_options": ["--port=5433", "--yes"]}';
    await expectFailure(/move node \\"db2\\"\\nhint: The role moves no node/, "--limit=db2", "-e", options);
    assert.deepEqual(await serverPids(), original);
  });

  it("a run keeps the mode, and reports the settings that it removes and a member that the inventory lacks", async () => {
    await site.on("db1").run("pg_replica config set pg_replica.synchronous=quorum temp_buffers=9MB --yes");
    site.editInventory("    db3:", "    #db3:");
    const warnings = warningsOf(await succeed("--limit=db1").finally(() => site.editInventory("#db3:", "db3:")));
    assert.match(warnings, /has removed postgresql\.parameters\.temp_buffers \(9MB\)/);
    assert.doesNotMatch(warnings, /synchronous|quorum mode/);
    assert.deepEqual(warnings.match(/Node \w+(?= at \S+ is a running member)/g), ["Node db3"]);
  });

  async function waitForAddressToLeave(former: Host, address: string): Promise<void> {
    const other = nodes.find((host) => host !== former) ?? assert.fail();
    const hasMoved = async () => {
      const [now, found] = [(await list(other)).primary, await holdersOf(site, nodes, address)];
      return (now !== former && found === now) || `${now} is the primary, and the address is on "${found}"`;
    };
    await waitFor("the address to follow the primary", hasMoved, timeoutMs, pollMs);
  }

  it("two variables add a virtual IP address and postgres_exporter, which follow a failover without an alert", async () => {
    const additions = ["-e", "pg_replica_virtual_ip=10.77.0.100", "-e", "pg_replica_postgres_exporter=true"];
    const holders = () => holdersOf(site, nodes, "10.77.0.100");
    const direct = applicationUrl().replace("127.0.0.1:5000", "10.77.0.100").replace("verify-full", "verify-ca");
    const write = () => asApplication(site.networkOf("app"), direct, "INSERT INTO orders DEFAULT VALUES");
    await expectFailure(/is the address of a node/, "--limit=db1", "-e", "pg_replica_virtual_ip=10.77.0.3");
    await imitateUpgrade(site.on("db2"));
    await site.on("db3").run("find /var/lib/apt/lists -name '*Packages*' -delete");
    await succeed(...additions);
    const primary: Host = (await list("db1")).primary;
    assert.equal(await holders(), primary);
    await write();
    for (const options of [[], ["--check"]])
      assert.deepEqual((await succeed(...additions, ...options)).changed, { app: 0, db1: 0, db2: 0, db3: 0 });
    const prometheus = await Prometheus.start(site.on("app"), ["10.77.0.2", "10.77.0.3", "10.77.0.4"]);
    await prometheus.expectQuiet(3);

    await site.on(primary).run("systemctl kill --kill-whom=main --signal=KILL pg_replica");
    await waitForAddressToLeave(primary, "10.77.0.100");
    await waitFor("a write at that address", () => write().then(() => true), timeoutMs, pollMs);
    await waitForHealthy();
    await prometheus.expectQuiet(3);
    await site.on("app").run("systemctl stop prometheus");
  });

  it("the virtual IP address returns after it was removed, as by a restart of systemd-networkd", async () => {
    const primary: Host = (await list("db1")).primary;
    await site.on(primary).run("ip address del 10.77.0.100/24 dev eth0");
    const isBack = async () => (await holdersOf(site, nodes, "10.77.0.100")) === primary;
    await waitFor("the address to return", isBack, timeoutMs, pollMs);
  });

  it("the query for an old postgres_exporter is removed once the exporter has been upgraded", async () => {
    const db2 = site.on("db2");
    const usesQuery = () =>
      db2.run("grep -rl exporter-queries /etc/default || true; find /etc -name '*exporter-queries*'");
    if (release.number === 12) assert.notEqual(await usesQuery(), "");
    await db2.run(
      `sed -i '/^Package: prometheus-postgres-exporter$/,/^$/{/^Source:/d; s/^Version: .*/Version: 0.20.1-1/}' /var/lib/dpkg/status`,
    );
    await succeed("--limit=db2", "-e", "pg_replica_virtual_ip=10.77.0.100", "-e", "pg_replica_postgres_exporter=true");
    assert.equal(await usesQuery(), "");
    await db2.run("! grep -z QUERY_PATH=/etc /proc/$(systemctl show -P MainPID prometheus-postgres-exporter)/environ");
  });

  it("the virtual IP address can be changed, leaves a stopped node, and can be given up, also if the role does not own the configuration", async () => {
    site.editInventory("pg_replica_config:", "unused:");
    await succeed("--limit=pg_replica_nodes", "-e", "pg_replica_virtual_ip=10.77.0.101");
    assert.equal(await holdersOf(site, nodes, "10.77.0.100"), "");
    const primary: Host = (await list("db1")).primary;
    assert.equal(await holdersOf(site, nodes, "10.77.0.101"), primary);
    await site.on(primary).run("systemctl stop pg_replica");
    await waitForAddressToLeave(primary, "10.77.0.101");
    await succeed("--limit=pg_replica_nodes");
    site.editInventory("unused:", "pg_replica_config:");
    await waitForHealthy();
    assert.equal(await holdersOf(site, nodes, "10.77.0.101"), "");
    assert.equal(await sql(site.on("db2"), "SHOW pg_replica.on_role_change"), "");
    assert.equal(await site.on("db2").run("find /etc/sudoers.d /usr/local -name 'pg_replica*'"), "");
  });

  it("the application survives the loss of the first host, and a run without it configures the others", async () => {
    if ((await list("db1")).primary !== "db1") await whenAllowed(site.on("db1"), "switchover --candidate db1");
    await waitForHealthy();
    await site.on("db1").powerOff();
    await writer?.waitForWrites();
    site.editInventory("work_mem: 5MB", "work_mem: 6MB");
    const { output } = await site.playbook();
    assert.match(output, /^db1 .* unreachable=1/m);
    for (const host of ["db2", "db3", "app"])
      assert.match(output, new RegExp(`^${host} .* unreachable=0 +failed=0`, "m"));
    await waitForRows(site.on("db3"), "SHOW work_mem", "6MB");
  });

  it("an empty first machine creates no cluster while the other hosts do not answer", async () => {
    await site.install("db1");
    await onEach(["db2", "db3"], (host) => site.on(host).run("systemctl stop ssh"));
    try {
      await expectFailure(/Could not inspect db2, db3, where a cluster may already exist/, "--limit=db1");
    } finally {
      await onEach(["db2", "db3"], (host) => site.on(host).run("systemctl start ssh"));
    }
    await site.on("db1").run("test ! -e /etc/pg_replica");
  });

  it("an empty first machine joins the cluster, although --limit hides the other nodes", async () => {
    await succeed("--limit=db1");
    assert.equal((await list("db1")).cluster, (await list("db2")).cluster);
    await waitForHealthy();
  });

  it("a fourth machine at the top of the inventory gets its package as a file and joins, and no other host changes", async () => {
    await site.install("db4");
    site.editInventory("    db1:", `    db4: {ansible_host: 10.77.0.6, ${files().replace("=", ": ")}}\n    db1:`);
    const { changed, output } = await succeed();
    assert.deepEqual({ ...changed, db4: 0 }, { app: 0, db1: 0, db2: 0, db3: 0, db4: 0 }, output);
    nodes = [...nodes, "db4"];
    await waitForHealthy();
    assert.equal(await sql(site.on("db4"), "SHOW work_mem"), "6MB");
  });

  it("an upgrade from the repository and from files restarts the nodes in turn, and loses no write", async () => {
    const name = `postgresql-${release.major}-pg-replica`;
    const version = await repository.publishUpdate(release.suite, name);
    await repository.publishUpdate(release.suite, "pg-replica-proxy");
    await writer?.stop();
    const [rows, original] = [await countRows(), await serverPids()];
    writer = startWriter();
    await succeed("-e", "pg_replica_version=latest");
    await writer.waitForWrites();
    await writer.stop();
    assert((await countRows()) >= rows + writer.acknowledged);
    assert((writer.stderr.match(/connection to server was lost/g) ?? []).length <= 1, writer.stderr);

    const installed = (host: Host) =>
      site.on(host).run(`dpkg-query -Wf '\${Version}' ${host === "app" ? "pg-replica-proxy" : name}`);
    assert.deepEqual(new Set(await onEach([...nodes, "app"], installed)), new Set([version]));
    for (const [at, pid] of (await serverPids()).entries()) assert.notEqual(pid, original[at]);
    assert.match(await site.on("db2").run("pg_replica operation show"), /rolling restart/i);
    await waitForHealthy();
  });
}
