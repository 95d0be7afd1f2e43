// Runs root's commands after an installation from source on Debian 13, whose own Node.js refuses setuid().
import assert from "node:assert/strict";
import { test } from "node:test";
import { connectHost, createBridge } from "./bridge.js";
import { builderImage, debian13, inSource, on, sourceArchive } from "./images.js";
import { Machine } from "./machine.js";
import { sql, waitForOutput } from "./node.js";

test("root can set up, back up, restore and report with Debian 13's Node.js", on(debian13), async (t) => {
  const machine = new Machine(await builderImage(debian13), { "/source": await sourceArchive() });
  t.after(() => machine.destroy());
  await inSource(
    machine,
    `scripts/install.sh
    apt-get update && apt-get install -y --no-install-recommends systemd dbus openssl pgbackrest haproxy pgbouncer`,
  );
  await assert.rejects(machine.run("node -e 'process.seteuid(0)'"), /io_uring may be enabled/);
  await machine.boot("db1", await connectHost(await createBridge(), 2));

  for (const _ of ["first", "repeated"]) await machine.run("pg_replica setup --yes --address 10.77.0.2");
  await sql(machine, "CREATE TABLE orders AS SELECT 42");
  await machine.run("install -d -o postgres /srv/backups; pg_replica backup setup --yes --repo /srv/backups");
  assert.match(await machine.run("pg_replica backup list --repo /srv/backups"), /\| full \|/);
  await machine.run("pg_replica restore --into /srv/copy --to latest");
  assert.equal(await machine.run("find /srv/copy ! -user postgres"), "");
  await machine.run("pg_replica config check");

  await machine.run(
    "(umask 077; pg_replica proxy token > /root/token); pg_replica proxy setup --token-file /root/token",
  );
  await waitForOutput(machine, "pg_replica list", /Proxies/);

  await machine.run("cd ~postgres/pg_replica; runuser -u postgres -- ln -s /etc/shadow shadow.conf");
  const report = await machine.run("pg_replica report --output /root/report.tar.gz; tar -xOzf /root/report.tar.gz");
  assert.match(report, /db1 is the primary/);
  assert.match(report, /not readable: .*permission denied.*shadow\.conf/);
});
