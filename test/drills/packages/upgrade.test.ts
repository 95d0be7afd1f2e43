// Upgrades the package of release 0.10.0 from the repository under a running server, and installs a second PostgreSQL
// version's beside it.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, describe, it } from "node:test";
import { waitFor } from "../../harness/wait.js";
import { holdNamespace, ip } from "../../lab/namespaces.js";
import { bootableImage, built, debian12, debian13, on } from "./images.js";
import { Machine, pollMs, timeoutMs } from "./machine.js";
import { agentProgram, killAgent, mainPid, sql } from "./node.js";
import { releasedRepository } from "./release.js";
import type { Repository } from "./repository.js";
import { addRepository } from "./tutorial-install.js";

const { version } = JSON.parse(readFileSync("package.json", "utf8")) as { version: string };
const releasedCommit = "33a57233ce642fed96b569933f0423d126ee8085";
const runtime = "/usr/lib/postgresql/15/lib/pg_replica_runtime";

const node = `${runtime}/bin/node`;

describe("upgrading the package of release 0.10.0", on(debian12), () => {
  let repository: Repository;
  let machine: Machine;
  let postmaster = "";

  async function waitForAgent(expectedVersion: string, program: string): Promise<void> {
    const isRunning = async () => {
      const seen = `${await agentProgram(machine)} ${await sql(machine, "SELECT version FROM pg_replica.members()")}`;
      await sql(machine, "CREATE TABLE t (); DROP TABLE t");
      return seen === `${program} ${expectedVersion}` || seen;
    };
    await waitFor(`agent ${expectedVersion} to run on ${program} and allow writes`, isRunning, timeoutMs, pollMs);
  }

  before(async () => {
    repository = await releasedRepository();
    machine = new Machine(await bootableImage(debian12), {
      "/old": await built(debian12, "packaging/debian/build.sh /out", releasedCommit),
      "/other": await repository.extract(debian13.suite, "postgresql-17-pg-replica"),
    });
    await addRepository(machine, debian12, repository);
    await machine.run(`mkdir /etc/postgresql-common; echo create_main_cluster = false > /etc/postgresql-common/createcluster.conf
      apt-get install /old/*.deb`);
    const network = await holdNamespace();
    await ip(network, ["link set lo up"]);
    await repository.serveIn(network);
    await machine.boot("a", network);
    await machine.run(`cd /; runuser -u postgres -- /usr/lib/postgresql/15/bin/pg_replica init -D ~postgres/pg_replica \\
        --node-id a --peers a=127.0.0.1:7400 --advertise-dsn 'host=127.0.0.1 port=5432 user=postgres' --auth trust
      systemctl enable --now pg_replica`);
    await waitForAgent("0.10.0", node);
    postmaster = await mainPid(machine);
  });
  after(async () => {
    await machine?.destroy();
    repository?.close();
  });

  it("the server keeps running, and its old library starts the new agent", async () => {
    // Another package may reload systemd while this one is unpacked but not yet configured.
    await machine.run(`apt-get upgrade --download-only; dpkg --unpack /var/cache/apt/archives/*pg-replica*.deb
      systemctl daemon-reload; dpkg --configure -a; apt-get autoremove`);
    await killAgent(machine);
    await waitForAgent(version, node);
    assert.equal(await mainPid(machine), postmaster);
    await machine.run("systemctl is-enabled pg_replica; systemctl reload pg_replica");
  });

  it("after a restart, the extension can be updated", async () => {
    await machine.run("systemctl restart pg_replica");
    await waitForAgent(version, node);
    await sql(machine, "ALTER EXTENSION pg_replica UPDATE");
    assert.equal(await sql(machine, "SELECT extversion FROM pg_extension WHERE extname = 'pg_replica'"), version);
  });

  it("another PostgreSQL version's package takes over the command and the unit only when the first is removed", async () => {
    const providers = async () =>
      (await machine.run("readlink -e /usr/bin/pg_replica; systemctl cat pg_replica | grep PGBIN=")).match(/\d+/g);
    const install = "dpkg --install --force-depends /other/*.deb";
    const pid = await mainPid(machine);
    await machine.run(`${install}; dpkg --purge postgresql-17-pg-replica; ${install}`);
    assert.deepEqual(await providers(), ["15", "15"]);
    assert.equal(await mainPid(machine), pid);
    await machine.run("dpkg --remove postgresql-15-pg-replica");
    assert.deepEqual(await providers(), ["17", "17"]);
    assert.equal(await mainPid(machine), "0");
  });
});
