// Installs the .rpm on Debian, with links in place of PGDG's directories. This tests its files and scripts, but not its
// dependencies, dnf or SELinux.
import assert from "node:assert/strict";
import { test } from "node:test";
import { builderImage, debian12, inSource, on, packages, sourceArchive } from "./images.js";
import { Machine } from "./machine.js";

test("the RPM installs, fails over, and can be replaced and erased", on(debian12), async (t) => {
  const mounts = { "/source": await sourceArchive(), "/packages": await packages(debian12) };
  const machine = new Machine(await builderImage(debian12), mounts);
  t.after(() => machine.destroy());
  await inSource(
    machine,
    `make -s uninstall; apt-get update && apt-get install -y --no-install-recommends rpm
    mkdir /usr/pgsql-15; ln -s /usr/lib/postgresql/15/{bin,lib} /usr/pgsql-15; ln -s /usr/share/postgresql/15 /usr/pgsql-15/share`,
  );
  await machine.run("rpm --install --nodeps /packages/*.rpm && rpm --reinstall --nodeps /packages/*.rpm");
  const unit = await machine.run("cat /usr/lib/systemd/system/pg_replica.service");
  assert.match(unit, /PGDATA=\/var\/lib\/pgsql\/pg_replica\nEnvironment=PGBIN=\/usr\/pgsql-15\/bin\n/);
  assert.match(await machine.run("pg_replica demo --failover"), /ok: \w was rewound/);
  await machine.run("rpm --install --nodeps /packages/proxy/*.rpm; rpm --erase pg_replica_15; pg_replica --version");
  assert.equal(
    await machine.run(
      "rpm --erase pg_replica-proxy >&2; find /usr /etc -name '*pg_replica*' ! -name 'pg_replication_*'",
    ),
    "",
  );
});
