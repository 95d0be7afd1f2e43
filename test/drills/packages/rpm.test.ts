// Installs a release's RPMs on Debian, with links in place of PGDG's directories. This tests their signatures, files and
// scripts, and that dnf accepts the repository. dnf.test.ts installs them with their dependencies.
import assert from "node:assert/strict";
import { test } from "node:test";
import { debian12, freshImage, on } from "./images.js";
import { Machine } from "./machine.js";
import { releasedRepository } from "./release.js";

test("the RPM installs, fails over, and can be replaced and erased", on(debian12), async (t) => {
  const repository = await releasedRepository();
  t.after(() => repository.close());
  const machine = new Machine(await freshImage(debian12), { "/packages": `${repository.folder}/rpm` });
  t.after(() => machine.destroy());
  await machine.run(`apt-get update && apt-get install -y --no-install-recommends postgresql-15 rpm dnf curl
    mkdir /usr/pgsql-15; ln -s /usr/lib/postgresql/15/{bin,lib} /usr/pgsql-15; ln -s /usr/share/postgresql/15 /usr/pgsql-15/share`);

  const offered = await machine.run(`
    curl -fsSL --create-dirs -o /etc/yum.repos.d/pg_replica.repo ${repository.url}/rpm/pg_replica.repo
    dnf --assumeyes --releasever 9 list --available 'pg_replica*'`);
  for (const name of ["pg_replica_15", "pg_replica_17", "pg_replica-proxy"])
    assert.match(offered, new RegExp(`^${name}\\.`, "m"));
  const checked = await machine.run(`rpm --import ${repository.url}/pg_replica.asc; rpm --checksig /packages/*.rpm`);
  assert.equal(checked.match(/: digests signatures OK$/gm)?.length, 3, checked);

  await machine.run("for step in install reinstall; do rpm --$step --nodeps /packages/pg_replica_15-*.rpm; done");
  const unit = await machine.run("cat /usr/lib/systemd/system/pg_replica.service");
  assert.match(unit, /PGDATA=\/var\/lib\/pgsql\/pg_replica\nEnvironment=PGBIN=\/usr\/pgsql-15\/bin\n/);
  assert.match(await machine.run("pg_replica demo --failover"), /All checks passed/);
  await machine.run("rpm --install --nodeps /packages/*-proxy-*.rpm; rpm --erase pg_replica_15; pg_replica --version");
  assert.equal(
    await machine.run(
      "rpm --erase pg_replica-proxy >&2; rm -r /etc/yum.repos.d; find /usr /etc -name '*pg_replica*' ! -name 'pg_replication_*'",
    ),
    "",
  );
});
