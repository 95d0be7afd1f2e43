// Installs, upgrades and removes the RPMs of the working tree with dnf, from a signed repository and under a running node.
// The machine is Debian with PGDG's layout, so this tests neither Red Hat's own libraries and tools, nor SELinux.
import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { readFileSync } from "node:fs";
import { after, before, describe, it } from "node:test";
import { intoNamespace } from "../../lab/namespaces.js";
import { connectHost, createBridge } from "./bridge.js";
import { localRelease, withLocalPackage } from "./local-package.js";
import { execute, Machine, shell } from "./machine.js";
import { mainPid, sql, waitForOutput, waitForRows } from "./node.js";
import { pgdgImage } from "./pgdg-image.js";
import { Repository } from "./repository.js";

/** Returns the block of the manual that has this text. */
function manualCommands(text: string): string {
  const blocks = readFileSync("docs/setup/packages.md", "utf8").match(/(?<=^```sh\n).*?(?=^```)/gms) ?? [];
  return blocks.find((block) => block.includes(text)) ?? assert.fail(`the manual does not run ${text}`);
}

describe("the RPMs under dnf", withLocalPackage, () => {
  const release = localRelease ?? assert.fail("no local package");
  const name = `pg_replica_${release.major}`;
  let repository: Repository;
  let machine: Machine;
  let neighbor: ChildProcess;

  /** dnf exits with 0 even if a package's script has failed. */
  async function dnf(script: string): Promise<void> {
    const output = await machine.run(`{ ${script}\n} 2>&1`);
    assert.doesNotMatch(output, /scriptlet failed|error in .* scriptlet/i);
  }

  const state = () => machine.run("systemctl is-active pg_replica || true");

  before(async () => {
    machine = new Machine(await pgdgImage(release));
    repository = await Repository.withBuild();
    const bridge = await createBridge();
    const network = await connectHost(bridge, 2);
    neighbor = await connectHost(bridge, 3);
    await repository.serveIn(network);
    await machine.boot("a", network);
    await machine.run("systemctl is-system-running --wait || systemctl --failed");
  });
  after(async () => {
    await machine?.destroy();
    repository?.close();
  });

  it("the manual's commands install the package with PostgreSQL, and start nothing", async () => {
    const commands = manualCommands("dnf install");
    await dnf(commands.replace("BASE_URL", repository.url).replace(/install pg_replica_\d+/, `install -y ${name}`));
    await machine.run(`rpm --query postgresql${release.major}-server; rpm --verify ${name}; pg_replica --version`);
    assert.equal(await state(), "inactive");
  });

  it("setup creates a node in PGDG's directories", async () => {
    await machine.run("pg_replica setup --yes --address 10.77.0.2");
    await sql(machine, "CREATE TABLE orders AS SELECT 1");
    assert.equal(await sql(machine, "SHOW data_directory"), "/var/lib/pgsql/pg_replica");
    const program = await machine.run(`readlink /proc/${await mainPid(machine)}/exe`);
    assert.equal(program, `/usr/pgsql-${release.major}/bin/postgres`);
  });

  it("firewalld blocks the node's ports until the manual's commands open them", async () => {
    const probe =
      'for port in 5432 7400 8008; do ! timeout 5 bash -c ": </dev/tcp/10.77.0.2/$port" || echo $port; done';
    const openPorts = () => execute([...intoNamespace(neighbor), ...shell(probe)]);
    await machine.run("firewall-cmd --state");
    assert.equal(await openPorts(), "");
    await machine.run(manualCommands("firewall-cmd").replace("10.0.0.0/24", "10.77.0.0/24"));
    assert.equal(await openPorts(), "5432\n7400\n8008");
  });

  it("an upgrade leaves the server running, and a restart loads the new files", async () => {
    await repository.publishBuild(2);
    const pid = await mainPid(machine);
    await dnf("dnf --assumeyes --refresh upgrade");
    assert.equal(await machine.run(`rpm --verify ${name}; rpm --query --queryformat '%{RELEASE}' ${name}`), "2");
    assert.equal(await mainPid(machine), pid);
    await sql(machine, "INSERT INTO orders VALUES (2)");
    await machine.run("systemctl is-enabled pg_replica; systemctl restart pg_replica");
    await waitForRows(machine, "INSERT INTO orders VALUES (3) RETURNING true", "t");
    await machine.run(`! grep 'pg_replica.*(deleted)' /proc/${await mainPid(machine)}/maps`);
    await waitForOutput(machine, "pg_replica list", /Primary/);
  });

  it("the proxy's package can come and go beside the node", async () => {
    const pid = await mainPid(machine);
    await dnf("dnf --assumeyes install pg_replica-proxy");
    await machine.run("rpm --query haproxy pgbouncer; /usr/lib/pg_replica-proxy/bin/pg_replica --version");
    await dnf("dnf --assumeyes remove pg_replica-proxy");
    assert.equal(await mainPid(machine), pid);
    await machine.run("pg_replica list");
  });

  it("a removal stops the node and keeps its data, which a new installation runs again", async () => {
    await dnf(`dnf --assumeyes remove ${name}`);
    assert.equal(await state(), "inactive");
    assert.equal(await machine.run("find /usr /etc/alternatives -name '*pg_replica*' ! -name 'pg_replication_*'"), "");
    await dnf(`dnf --assumeyes install ${name}`);
    await machine.run("systemctl start pg_replica");
    await waitForRows(machine, "INSERT INTO orders VALUES (4) RETURNING (SELECT count(*) FROM orders)", "3");
  });
});
