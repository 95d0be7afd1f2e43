// A machine that boots from a snapshot of a member's disks, with unchanged configuration.
// @postgres installed
// @long
import assert from "node:assert/strict";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { after, test } from "node:test";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";

const pgdata = "/var/lib/postgresql/pg_replica";
const hasBackups = existsSync("/usr/bin/pgbackrest");
const needsPooler = { skip: !existsSync("/usr/sbin/pgbouncer") && "NOT TESTED: pgbouncer is missing" };
const poolerDirectory = "/var/lib/postgresql/pooler";
const proxy = "runuser -u postgres -- pg_replica proxy";
const generatePooler = `${proxy} setup --no-start --directory ${poolerDirectory} --user shop`;

withMachines("a cloned machine", () => {
  const shared = mkdtempSync("/tmp/pg_replica-clone-");
  const backupSetup = `pg_replica backup setup --yes --repo ${shared}/repo`;
  let network: Network;
  let original: Machine, copy: Machine, other: Machine;
  let token = "";

  /** A block-level snapshot keeps its inode numbers. Here confirm-move records the new ones, and its other effect is undone. */
  async function restoreSnapshot(machine: Machine): Promise<void> {
    await machine.run(`tar -C / -xf ${shared}/disk.tar; pg_replica confirm-move --yes
      tar -C / -xf ${shared}/disk.tar ${pgdata.slice(1)}/pg_replica/location`);
  }

  async function expectWaitingPooler(reason: RegExp): Promise<void> {
    const pid = await copy.run(`${proxy} follow --directory ${poolerDirectory} >/tmp/pooler.log 2>&1 & echo $!`);
    await copy.waitForCommand("cat /tmp/pooler.log", reason);
    await copy.run(`kill ${pid}; ! grep host= ${poolerDirectory}/primary.ini`);
  }

  after(() => {
    for (const machine of [original, copy, other]) machine?.destroy();
    network?.close();
    rmSync(shared, { recursive: true });
  });

  test("confirm-copy refuses the original", async () => {
    network = await Network.create(["a", "b", "c"]);
    const boot = (name: string) => Machine.boot(network, name, shared);
    [original, copy, other] = await Promise.all([boot("a"), boot("b"), boot("c")]);
    for (const machine of [original, copy, other]) await machine.run("grep '^ln ' /run/bin/apt-get | sh");
    await original.run(`chmod 777 ${shared}
      pg_replica setup --yes --set pg_replica.failover_timeout_ms=8000 --set archive_mode=on --set archive_command=: \
        --set 'pg_replica.on_role_change=touch /tmp/hook #'
      pg_replica config set work_mem=7MB --yes; pg_replica config allow samenet --user shop --yes`);
    if (hasBackups) await original.run(backupSetup);
    await original.sql(`CREATE TABLE orders AS SELECT 42; CREATE ROLE shop LOGIN PASSWORD 'secret';
      CREATE SUBSCRIPTION feed CONNECTION 'host=/nowhere' PUBLICATION feed WITH (connect = false);
      ALTER SUBSCRIPTION feed ENABLE`);
    if (!needsPooler.skip) await original.run(generatePooler);
    assert.match(await original.run("pg_replica confirm-copy --yes", { status: 2 }), /appears to be the original/);
    await original.crash();
    await original.run(`rm ${pgdata}/postmaster.pid
      tar -C / -cf ${shared}/disk.tar etc/pg_replica var/lib/pg_replica var/lib/postgresql`);
  });

  test("a clone does not start, also with an emptied data directory or the files of 0.5.0", async () => {
    await restoreSnapshot(copy);
    await copy.run("pg_replica setup --timeout 1", { status: 1 });
    await copy.waitForCommand("cat /var/log/pg_replica.log", /may be a copy.*contacting nobody/);
    await copy.run(`test ! -e ${pgdata}/postmaster.pid`);
    const expectAdvice = async (change: string) =>
      assert.match(await other.run(`${change}; runuser -u postgres -- pg_replica doctor || true`), /may be a copy/);
    await restoreSnapshot(other);
    await expectAdvice(`rm -r ${pgdata}/*`);
    await restoreSnapshot(other);
    await expectAdvice(`rm ${pgdata}.node ${pgdata}/pg_replica/location`);
  });

  test("the agent refuses a clone whose server was started without prepare", async () => {
    const pgCtl = `runuser -u postgres -- pg_ctl -D ${pgdata} -l /tmp/server.log`;
    await other.run(`${pgCtl} start`);
    await other.waitForCommand("cat /tmp/server.log", /the agent cannot start: .*may be a copy/);
    await other.run(`${pgCtl} stop`);
  });

  test("a pooler on a clone waits", needsPooler, () => expectWaitingPooler(/may be a copy/));

  test("confirm-move lets the node start on the other machine", async () => {
    await other.run("pg_replica confirm-move --yes; pg_replica prepare");
  });

  test("confirm-copy creates a cluster with new credentials, and a second run changes nothing", async () => {
    token = tokenIn(await copy.run("pg_replica confirm-copy --yes"));
    assert.match(await copy.run("pg_replica confirm-copy --yes"), /already left/);
    for (const name of ["ca.crt", "cluster.secret", "pgpass"]) {
      const read = `cat /var/lib/pg_replica/${name}`;
      assert.notEqual(await copy.run(read), await original.run(read));
    }
    assert.equal(await copy.sql("SELECT rolpassword FROM pg_authid WHERE rolname = 'replicator'"), "");
    await copy.run("test ! -e /tmp/hook");
  });

  test("the original's pooler waits until it is generated again", needsPooler, async () => {
    await expectWaitingPooler(/was copied from/);
    await copy.run(`${generatePooler}; timeout 60 ${proxy} check-machine ${poolerDirectory}`);
  });

  test("the new cluster keeps the data, parameters and rules, but no archive, hook or subscription", async () => {
    await copy.run("pg_replica config set temp_buffers=9MB --yes");
    await other.run(`rm -r /etc/pg_replica /var/lib/pg_replica ${pgdata}*; pg_replica setup --yes --join ${token}`);
    const facts = `TABLE orders; SHOW work_mem; SHOW archive_command; SHOW pg_replica.on_role_change;
      SELECT subenabled, subslotname FROM pg_subscription; SELECT DISTINCT 1 FROM pg_hba_file_rules WHERE 'shop' = ANY (user_name)`;
    for (const machine of [copy, other]) {
      assert.equal(await machine.sql(facts), "42\n7MB\n:\n\nf|\n1");
      await machine.run(`test -s ${pgdata}/pg_replica.originals`);
    }
  });

  const skip = !hasBackups && "NOT TESTED: pgbackrest is missing";
  test("backup setup refuses the original's repository, in which nothing has changed", { skip }, async () => {
    assert.match(await copy.run(`! ${backupSetup}`), /belongs to the cluster that this one was copied from/);
    assert.equal(await copy.run(`find ${shared}/repo -newer ${shared}/disk.tar`), "");
  });
});
