// Runs the example playbook with the backups on an SFTP server. Debian 12's pgBackRest has no SFTP, so the machines have Debian 13.
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { type PlaybookRun, Site } from "./ansible-site.js";
import { debian13, on } from "./images.js";
import { sql, waitForOutput, waitForRows, whenAllowed } from "./node.js";
import { releasedRepository } from "./release.js";
import type { Repository } from "./repository.js";

describe("the Ansible role, with an SFTP repository", on(debian13), () => {
  const site = new Site();
  let repository: Repository;
  let key = "";

  const waitForHealthy = () =>
    waitForOutput(site.on("db2"), "pg_replica doctor --strict && echo healthy", /^healthy$/m);

  async function succeed(...options: string[]): Promise<PlaybookRun> {
    const run = await site.playbook(...options);
    assert.equal(run.status, 0, run.output.slice(-6000));
    return run;
  }

  before(async () => {
    repository = await releasedRepository();
    await site.open(debian13, repository);
    for (const host of ["db1", "db2", "db3", "app"] as const) await site.install(host);
    // The application's host is also the SFTP server.
    const server = site.on("app");
    await server.run(`useradd --create-home --password '*' vault; install -d -o vault /srv/orders ~vault/.ssh
      ssh-keygen -q -t ed25519 -N '' -f /root/key; cp /root/key.pub ~vault/.ssh/authorized_keys`);
    key = await server.run("cat /root/key");
    await site.writeSecrets({
      app_password: "password-of-the-app",
      pg_replica_postgres_version: debian13.major,
      pg_replica_backup_repo: "sftp://vault@10.77.0.5/srv/orders",
      pg_replica_backup_passphrase: "backup-passphrase",
      pg_replica_backup_ssh_key: key,
      pg_replica_backup_known_hosts: await server.run("ssh-keyscan 10.77.0.5 2>/dev/null"),
    });
  });
  after(async () => {
    await site.close();
    repository?.close();
  });

  it("one run builds a cluster with a first backup, and does not show the key", async () => {
    const { output } = await succeed("-vvv", "--diff");
    assert(!output.includes(key.split("\n")[2] ?? assert.fail(key)));
    assert.match(await site.on("db3").run("pg_replica backup list"), /\| full \|/);
    await waitForHealthy();
  });

  it("a second run changes nothing", async () => {
    const { changed, output } = await succeed();
    assert.deepEqual(changed, { app: 0, db1: 0, db2: 0, db3: 0 }, output);
  });

  it("a machine that replaces a node archives as the primary, and backups go on", async () => {
    await site.install("db3");
    await succeed();
    await waitForHealthy();
    await whenAllowed(site.on("db1"), "switchover --candidate db3");
    const db3 = site.on("db3");
    await sql(db3, "CREATE TABLE orders ()");
    const segment = await sql(db3, "SELECT pg_walfile_name(pg_switch_wal())");
    await waitForRows(db3, `SELECT last_archived_wal >= '${segment}' FROM pg_stat_archiver`, "t");
    assert.match(await site.on("app").run(`find /srv/orders -name '${segment}-*'`), new RegExp(segment));
    await db3.run("pg_replica backup now");
    await waitForHealthy();
  });
});
