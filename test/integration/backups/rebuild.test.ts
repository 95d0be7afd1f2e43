// @postgres installed
// @long
// `setup --restore` after the loss of every machine.
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { machine } from "node:os";
import { after, test } from "node:test";
import type { SetupFlags } from "../../../src/cli/setup/flags.js";
import { architectureOf } from "../../../src/control/values/architecture.js";
import { readSettings } from "../../../src/features/backups/cli/settings.js";
import { parseWish } from "../../../src/features/backups/state/target.js";
import { markTargetUsed, requireNoBackups, requireUnusedTarget } from "../../../src/features/restore/cli/unattended.js";
import { major, temporaryDirectory } from "../../harness/installation.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";
import { cronSql, subscriptionSql } from "../../support/restores.js";

const declaredSlots = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'cdc'";

withMachines("setup --restore", () => {
  const shared = temporaryDirectory();
  const repository = `--repo ${shared}/repository --passphrase-file ${shared}/passphrase`;
  const declaration = "slots.cdc.type=logical slots.cdc.database=postgres slots.cdc.plugin=pgoutput";
  const network = Network.create(["a", "b", "c", "d"]);
  const machines: Machine[] = [];
  after(() => {
    for (const machine of machines) machine.destroy();
  });
  process.on("exit", () => rmSync(shared, { recursive: true, force: true }));

  async function install(name: string): Promise<Machine> {
    const machine = await Machine.boot(await network, name, shared);
    machines.push(machine);
    // Debian's own cluster would only cost time here.
    await machine.run("sed -i /pg_createcluster/d /run/bin/apt-get; apt-get install pg-replica");
    return machine;
  }

  test("a cluster is rebuilt from the repository alone, with its configuration, and continues its backups", async (t) => {
    const publisher = new Server(await findPlace({ name: "publisher", directory: shared }));
    t.after(() => publisher.destroy());
    await (await publisher.init({ wal_level: "logical" })).start();
    await publisher.query("CREATE TABLE feed AS SELECT 1 AS id; CREATE PUBLICATION feed FOR TABLE feed");
    const slot = () =>
      publisher.value("SELECT max(confirmed_flush_lsn)::text FROM pg_replication_slots WHERE NOT active");
    const [a, b, c, d] = await Promise.all([install("a"), install("b"), install("c"), install("d")]);
    await a.run("pg_replica setup --yes --name shop --set pg_replica.failover_timeout_ms=8000");
    await a.run(
      `echo sesame > ${shared}/passphrase; pg_replica config set work_mem=7MB pg_replica.on_role_change=true --yes`,
    );
    await a.run(
      `pg_replica config set wal_level=logical ${declaration} --yes; pg_replica restart --rolling --pending --yes`,
    );
    await a.sql(`CREATE TABLE feed (id int);
      CREATE SUBSCRIPTION feed CONNECTION 'host=${shared} port=${publisher.port}' PUBLICATION feed`);
    await a.waitForRows("SELECT srsubstate FROM pg_subscription_rel", "r");
    await a.run(
      `printf '%s\\n' "lock_timeout = 77s" "archive_cleanup_command = 'true'" > /etc/tuning.conf
      echo "include '/etc/tuning.conf'" >> ${await a.sql("SHOW config_file")}`,
    );
    await a.sql(cronSql("1.4-1"));
    await a.run("runuser -u postgres -- psql -Xq -d template1 -c 'DROP EXTENSION plpgsql'");
    await a.run(`pg_replica backup setup ${repository} --yes`);
    await a.sql(`CREATE TABLE orders AS SELECT 42 AS id; CREATE VIEW own AS TABLE pg_replica.token;
      SELECT pg_create_restore_point('before the mistake')`);
    await a.waitForRows(declaredSlots, "1");
    await a.sql("DELETE FROM orders");
    await publisher.query("INSERT INTO feed VALUES (2)");
    await a.waitForRows("SELECT count(*) FROM feed", "2");
    const segment = await a.sql("SELECT pg_walfile_name(pg_switch_wal())");
    await a.waitForRows(`SELECT last_archived_wal >= '${segment}' FROM pg_stat_archiver`, "t");
    a.destroy();
    await waitFor("the original to release its slot", async () => (await slot()) !== null);
    const position = await slot();
    await publisher.query("INSERT INTO feed VALUES (3)");

    if (major < 18) {
      const pgbackrest = `runuser -u postgres -- env PGBACKREST_REPO1_CIPHER_PASS=sesame pgbackrest --stanza=main \
        --repo1-path=${shared}/foreign --repo1-cipher-type=aes-256-cbc --log-level-file=off`;
      const info = await d.run(`cp -a ${shared}/repository ${shared}/foreign; ${pgbackrest} info --output=json`);
      const { label, annotation } = JSON.parse(info)[0].backup[0];
      assert.equal(annotation["pg_replica-architecture"], architectureOf(machine()));
      await d.run(`${pgbackrest} annotate --set=${label} --annotation=pg_replica-architecture=s390x`);
      for (const command of ["restore --into /tmp/copy", "setup --restore --without-backups"]) {
        const foreign = `pg_replica ${command} ${repository} --repo ${shared}/foreign --dry-run`;
        assert.match(await d.run(foreign, { status: 2 }), /architecture s390x.*--allow-other-architecture/s);
        assert.match(await d.run(`${foreign} --allow-other-architecture`), /restore backup/);
      }
    }

    await d.run(`pg_replica restore --into /tmp/copy ${repository}`);
    const inCopy = await d.run(`cd /tmp; runuser -u postgres -- sh -ec "pg_ctl -s -D copy/data promote
      psql -XAtq -h /tmp/copy -c 'SHOW cron.database_name' -c 'DROP SUBSCRIPTION feed'; pg_ctl -s -D copy/data stop"`);
    assert.deepEqual([inCopy, await slot()], ["template0", position]);

    const undecided = `pg_replica setup --yes --restore ${repository}`;
    assert.match(await d.run(undecided, { status: 2 }), /add --without-backups.*add --replace-original/s);
    const listFiles = () => d.run(`find ${shared}/repository -type f -printf '%p %T@\\n' | sort`);
    const files = await listFiles();
    await d.run(`${undecided} --without-backups`);
    assert.equal(
      await d.sql(`${subscriptionSql}; SHOW archive_mode; SELECT current_setting('pg_replica.on_role_change') = ''`),
      "false\noff\nt",
    );
    assert.equal(await d.sql("TABLE cron.job"), "f");
    assert.equal(await d.sql("SHOW archive_cleanup_command; DROP SUBSCRIPTION feed"), "");
    assert.equal(await slot(), position);
    const takeOver = `pg_replica backup setup ${repository} --yes`;
    assert.match(await d.run(takeOver, { status: 2 }), /backups of another cluster.*--replace-original/s);
    assert.equal(await listFiles(), files);
    await d.run(
      `cp -a ${shared}/repository ${shared}/spare; ${takeOver} --repo ${shared}/spare --replace-original --no-restart`,
    );
    d.destroy();

    const restore = `${undecided} --replace-original`;
    assert.match(await b.run(`${restore} --to '2020-01-01 00:00+00'`, { status: 2 }), /the oldest backup ended/);
    await b.run("test ! -e /etc/pg_replica");
    const restored = await b.run(`${restore} --to 'before the mistake'`);
    const token = tokenIn(restored);
    assert.equal(await b.sql(`${subscriptionSql}; SHOW pg_replica.on_role_change`), "false feed\ntrue");
    assert.equal(await b.sql("TABLE orders; SHOW work_mem; SELECT count(*) FROM own"), "42\n7MB\n1");
    assert.equal(await b.sql("SHOW lock_timeout; TABLE cron.job"), "77s\nt");
    assert.match(await b.run("pg_replica config show"), /name: shop/);
    await b.waitForCommand("pg_replica backup list", /(full.*){2}/s);
    await b.waitForCommand("pg_replica doctor || true", /subscription "feed" is disabled/);
    assert.deepEqual([await b.sql("TABLE feed"), await slot()], ["1", position]);

    assert.equal(await b.sql(declaredSlots), "0");
    await b.run(`${/slot "cdc" is lost; .* run: (.*)/.exec(restored)?.[1] ?? assert.fail(restored)} --yes`);
    await b.waitForRows(declaredSlots, "1");

    await c.run(`pg_replica setup --yes --join ${token} --from-repository`);
    assert.equal(await c.sql("TABLE orders"), "42");
    const unshared = await b.run("pg_replica backup setup --repo /var/lib/postgresql/own --yes", { status: 2 });
    assert.match(unshared, /c: \/var\/lib\/postgresql\/own lacks what another node wrote/);
  });

  test("a container creates no empty database beside backups, and uses a restore target only once", async () => {
    const flags = { repo: `${shared}/repository`, passphraseFile: `${shared}/passphrase` } as SetupFlags;
    const pgdata = `${shared}/container`;
    await assert.rejects(requireNoBackups(flags, pgdata), /not creating an empty database/);
    await assert.rejects(requireNoBackups({ repo: flags.repo } as SetupFlags, pgdata), /it is encrypted/);
    await requireNoBackups({ ...flags, stanza: "other" }, pgdata);
    await requireNoBackups({ ...flags, repo: `${shared}/new` }, pgdata);

    // pgBackRest archives a file only for the repository's own database.
    const node = machines.find(({ name }) => name === "b") ?? assert.fail();
    await node.run(`install -D ${await node.sql("SHOW data_directory")}/global/pg_control ${pgdata}/global/pg_control`);
    const settings = (await readSettings(flags)) ?? assert.fail();
    const request = (to: string, continuesBackups = true) => ({ ...parseWish({ to }), settings, continuesBackups });
    const repeatable = [request("latest"), request("point", false)];
    for (const one of [request("point"), ...repeatable]) await markTargetUsed(one, pgdata);
    await assert.rejects(requireUnusedTarget(request("point"), pgdata), /already restored to restore point "point"/);
    for (const one of [request("another point"), ...repeatable]) await requireUnusedTarget(one, pgdata);
  });
});
