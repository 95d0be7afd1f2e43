// Installs the .deb on machines without Node.js or a compiler, and runs a cluster under systemd.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, afterEach, before, it } from "node:test";
import { trackLog } from "../../harness/logs.js";
import { waitFor } from "../../harness/wait.js";
import { holdNamespace, ip } from "../../lab/namespaces.js";
import { bootableImage, type Release } from "./images.js";
import { Machine, pollMs, timeoutMs } from "./machine.js";
import { agentProgram, killAgent, mainPid, sql, waitForRows } from "./node.js";

async function connectHost(bridge: ChildProcess, number: number): Promise<ChildProcess> {
  const host = await holdNamespace();
  await ip(bridge, [
    `link add to${number} type veth peer name eth0 netns ${host.pid}`,
    `link set to${number} master bridge0 up`,
  ]);
  await ip(host, ["link set lo up", `address add 10.77.0.${number}/24 dev eth0`, "link set eth0 up"]);
  return host;
}

export interface Scenario {
  readonly release: Release;
  /** Whether the first node adopts Debian's main cluster. */
  readonly adopt: boolean;
  /** Whether the third node is a witness. */
  readonly witness: boolean;
  /** Returns a directory with the .deb. */
  readonly build: () => Promise<string>;
}

/** Declares the tests. Call it inside `describe`. */
export function testUnderSystemd({ release, adopt, witness, build }: Scenario): void {
  const name = `postgresql-${release.major}-pg-replica`;
  const runtime = `/usr/lib/postgresql/${release.major}/lib/pg_replica_runtime/bin/node`;
  const thirdUnit = witness ? "pg_replica-witness" : "pg_replica";
  let template: Machine, a: Machine, b: Machine, c: Machine;
  let networkOfA: ChildProcess;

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
  const waitForRow = (machine: Machine, id: number) =>
    waitForRows(machine, `SELECT count(*) FROM t WHERE id = ${id}`, "1");

  before(async () => {
    journals = mkdtempSync(join(tmpdir(), "pgr-"));
    const [packages, image] = await Promise.all([build(), bootableImage(release)]);
    const mounts = { "/packages": packages };
    template = new Machine(image, mounts);
    await template.run("apt-get update && apt-get install -y --no-install-recommends /packages/*.deb");
    const bridge = await holdNamespace();
    await ip(bridge, ["link add bridge0 type bridge", "link set bridge0 up"]);
    const clone = () => new Machine(template.snapshot(), mounts);
    [a, b, c] = [clone(), clone(), clone()];
    networkOfA = await connectHost(bridge, 1);
    await a.boot("a", networkOfA);
    await b.boot("b", await connectHost(bridge, 2));
    await c.boot("c", await connectHost(bridge, 3));
    for (const machine of [a, b, c]) await machine.run("systemctl is-system-running --wait || systemctl --failed");
  });
  // The harness can show only logs that are files on this machine.
  afterEach(async () => {
    for (const [host, machine] of Object.entries({ a, b, c })) {
      const path = join(journals, `${host}.log`);
      writeFileSync(path, await machine.run("journalctl -u 'pg_replica*' -n 200 || true"));
      trackLog(path)();
    }
  });
  after(async () => {
    for (const machine of [a, b, c, template]) await machine?.destroy();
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
    const output = await a.run(`pg_replica setup --yes ${adopt ? "--adopt" : ""}`);
    const joinCommand = /pg_replica setup --join pgr\S+/.exec(output)?.[0] ?? assert.fail(output);
    await b.run(`${joinCommand} --yes`);
    await c.run(`${joinCommand} --yes ${witness ? "--witness" : ""}`);
    await waitForHealthy();
    if (!adopt) await sql(a, create);
    await waitForRow(b, 1);
    assert.equal(await sql(a, "SELECT bool_and(ssl) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)"), "t");
    assert.equal(await sql(a, "SHOW pg_replica.node_path"), "node");
    assert.equal(await agentProgram(a), runtime);
    await c.run(`systemctl is-enabled ${thirdUnit}; systemctl reload ${thirdUnit}; pg_replica doctor`);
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

  it("after the primary loses power, a standby takes over and the node rejoins at boot", async () => {
    await a.run("pg_replica switchover --candidate a --yes");
    await waitForHealthy();
    await a.powerOff();
    await write([b, c], 3);
    await a.boot("a", networkOfA);
    await waitForRow(a, 3);
    await waitForHealthy();
  });

  it("replacing the package restarts nothing, and the next agent uses the new runtime", async () => {
    const pids = () => Promise.all([mainPid(a), mainPid(c, thirdUnit)]);
    const original = await pids();
    for (const machine of [a, c]) await machine.run("dpkg --install /packages/*.deb");
    assert.equal(await agentProgram(a), `${runtime} (deleted)`);
    await killAgent(a);
    await waitFor("a new agent", async () => (await agentProgram(a)) === runtime, timeoutMs, pollMs);
    await waitForHealthy();
    assert.deepEqual(await pids(), original);
  });

  it("purging the package stops the service cleanly and keeps the data", async () => {
    const pgdata = await sql(a, "SHOW data_directory");
    for (const machine of [a, c]) await machine.run(`dpkg --purge ${name}`);
    assert.deepEqual([await mainPid(a), await mainPid(c, thirdUnit)], ["0", "0"]);
    assert.match(await a.run(`/usr/lib/postgresql/*/bin/pg_controldata ${pgdata}`), /state: +shut down/);
    assert.equal(await a.run("find /usr /etc/alternatives -name '*pg_replica*'"), "");
  });
}
