// `pg_replica setup --from-patroni` under load, the manual's way back, and a second move that is interrupted at every step.
// @postgres installed
// @long

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { major } from "../../harness/installation.js";
import { hasDebianTools, Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";
import { startHaproxy } from "../../support/haproxy.js";
import { Checklist } from "../manual/checklist.js";
import {
  Application,
  createApiCertificate,
  haproxyConfig,
  installPatroni,
  patronictl,
  patroniFile,
  pgdata,
  ports,
  startEtcd,
  startPatroni,
  waitForSelection,
} from "./patroni-cluster.js";

const page = new Checklist("docs/setup/migration.md");
const refused = { status: 2 };
const slots =
  "SELECT string_agg(slot_name, ',' ORDER BY slot_name) FROM pg_replication_slots WHERE slot_name !~ '^pg_replica'";

/**
 * Stands in for systemd, with Patroni's unit as the only one. It obeys the condition in the unit's drop-ins.
 * The unit has an ExecStopPost that would crash the server, so the stop fails unless a drop-in has removed that.
 */
const systemctl = `#!/bin/bash -e
case "$*" in
  show*) printf 'MainPID=1\\nId=other.service\\n\\nMainPID=%s\\nId=patroni.service\\n' $(cat /run/patroni.pid) ;;
  daemon-reload) cat /{etc,run}/systemd/system/patroni.service.d/* > /run/patroni.loaded || true ;;
  'disable patroni.service') touch /run/patroni.disabled ;;
  'stop patroni.service') grep -qx ExecStopPost= /run/patroni.loaded; kill $(cat /run/patroni.pid) 2> /dev/null || true ;;
  'start patroni.service') test ! -e "$(sed -n 's/^ConditionPathExists=!//p' /run/patroni.loaded)" ;;
  *) exit 1 ;;
esac`;

/** Runs `action` as soon as the command, whose ID is $!, reports that it has begun this step. */
function atStep(command: string, step: string, action: string): string {
  return `exec 3< <(exec ${command} 2>&1)
    until [[ $line == '${step}'* ]]; do read -r line <&3; echo "$line"; done
    ${action}`;
}

const killedAt = (command: string, step: string) => atStep(command, step, "kill -KILL $!; wait $! || true");

withMachines("setup --from-patroni", () => {
  describe("a strictly synchronous cluster of Patroni 4", { skip: !hasDebianTools }, () => {
    const shared = mkdtempSync("/tmp/pg_replica-patroni-");
    let a: Machine, b: Machine, c: Machine, d: Machine, etcd: Machine;
    let application: Application;
    let haproxy: Awaited<ReturnType<typeof startHaproxy>>;
    const withFile = (command: string) => command.replace("--from-patroni", `--from-patroni ${patroniFile}`);

    /** `b` is the synchronous standby. */
    async function waitForPatroni(standbys: readonly Machine[]): Promise<void> {
      for (const { name } of standbys) {
        const role = name === "b" ? "Sync Standby" : "Replica";
        await a.waitForCommand(`${patronictl} list -f tsv`, new RegExp(`\t${name}\t\\S+\t${role}\tstreaming`));
      }
      await a.waitForRows("SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'", "b");
    }

    async function resumePatroni(): Promise<void> {
      const [allowPromotions, resume] = page.block("patronictl resume").split("\n").slice(-2);
      await a.run(`${allowPromotions}\n${resume} --wait`.replaceAll("patronictl", patronictl));
      assert.doesNotMatch(await a.run(`${patronictl} show-config`), /pre_promote/);
    }

    async function checkMovedCluster(machines: readonly Machine[], acks: number): Promise<void> {
      await application.checkRows(machines);
      await waitForSelection(ports.north, c);
      await waitForSelection(ports.sync, b);
      for (const machine of machines) {
        await machine.waitForRows(slots, "cdc");
        assert.equal(await machine.sql("SHOW work_mem"), machine === c ? "9MB" : "7MB");
        assert.equal(await machine.sql("SELECT count(*) FROM pg_settings WHERE pending_restart"), "0");
        await machine.run("! pgrep -f '^[^ ]*python3 .*/patroni ' && ! grep -q secret /etc/pg_replica/setup.json");
      }
      assert.match(await a.run("pg_replica config show"), /^ +strict: true$/m);
      // Every standby but the one that is tagged nosync.
      const list = `^ANY ${acks} [(](pg_replica_[0-9](, )?){${acks}}[)]$`;
      await a.waitForRows(`SELECT current_setting('synchronous_standby_names') ~ '${list}'`, "t");
    }

    before(async () => {
      const network = await Network.create(["a", "b", "c", "d", "etcd"]);
      const boot = (name: string) => Machine.boot(network, name, shared);
      [a, b, c, d, etcd] = await Promise.all([boot("a"), boot("b"), boot("c"), boot("d"), boot("etcd")]);
      createApiCertificate(shared, [a, b, c, d]);
      await startEtcd(etcd);
      await installPatroni(a, etcd, shared, { tags: { zone: "south" } });
      await installPatroni(b, etcd, shared, { tags: { zone: "south" } });
      await installPatroni(c, etcd, shared, { tags: { zone: "north", nosync: true }, parameters: { work_mem: "9MB" } });
      await installPatroni(d, etcd, shared, { tags: { zone: "south" } });
      await a.run(startPatroni);
      await a.waitForCommand(`curl -skf https://${a.address}:8008/primary`);
      await b.run(startPatroni);
      await waitForPatroni([b]);
      for (const machine of [c, d]) await machine.run(startPatroni);
      await c.waitForRows(slots, "a,b,d");
      await d.waitForRows(slots, "a,b,c");
      await waitForPatroni([b, c, d]);
      await a.sql("CREATE TABLE orders (id int PRIMARY KEY)");
      await a.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')");
      haproxy = await startHaproxy(`${shared}/haproxy.cfg`, haproxyConfig(shared, [a, b, c, d]));
      await waitForSelection(ports.primary, a);
      application = new Application(shared);
      await application.checkRows([a]);
    });

    after(async () => {
      const stopped = application?.stop();
      await haproxy?.stop();
      for (const machine of [a, b, c, d, etcd]) machine?.destroy();
      await stopped;
      rmSync(shared, { recursive: true });
    });

    test("the plan covers the whole cluster, and what would fail later is refused before any change", async () => {
      const dryRun = page.block("--dry-run");
      assert.match(await a.run(dryRun, refused), /no systemd unit.*--from-patroni \/etc\/patroni\.yml/s);
      const plan = await a.run(withFile(dryRun));
      assert.match(plan, /c \(replica\): nosync, tag_zone=north/);
      assert.match(plan, /cdc \(logical\) is kept/);
      assert.match(plan, /d confirms them while a synchronous standby restarts/);
      assert.doesNotMatch(plan, /secret/);
      assert.match(await c.run(withFile(dryRun)), /join the cluster as a standby/);
      const move = withFile("pg_replica setup --from-patroni --yes");
      assert.match(await b.run(move, refused), /Run this command on the primary "a"/);
      await a.run(`${patronictl} edit-config --force -p no_such_parameter=1`);
      assert.match(await a.run(move, refused), /unrecognized configuration parameter "no_such_parameter"/);
      await a.run(`${patronictl} edit-config --force -p no_such_parameter=null`);
      assert.doesNotMatch(await a.run(`${patronictl} show-config`), /pause/);
      for (const machine of [a, b, c])
        await machine.run(`test ! -e /etc/pg_replica; test ! -e ${pgdata}/pg_replica.conf`);
    });

    test("the move interrupts the application once, and loses no row, change, tag or health check", async (t) => {
      // Commits must not have to wait until the synchronous standby tries again by itself.
      await b.sql("ALTER SYSTEM SET wal_retrieve_retry_interval = '1h'; SELECT pg_reload_conf()");
      const output = await a.run(`${withFile(page.block("--from-patroni"))} --yes`);
      assert.match(output, /run this on b, then c, then d\..*\n +pg_replica setup --from-patroni FILE --join pgr1/);
      await application.waitForCommits();
      await b.sql("ALTER SYSTEM RESET wal_retrieve_retry_interval; SELECT pg_reload_conf()");
      await waitForSelection(ports.north, c);
      const join = `${withFile(page.block("--join TOKEN")).replace("TOKEN", tokenIn(output))} --yes`;
      assert.match(await c.run(join, refused), /the synchronous standby "b" must move before this node/);
      await b.run(join);
      await a.waitForRows(slots, "c,cdc,d");
      for (const machine of [c, d]) await machine.run(join);
      await checkMovedCluster([a, b, c, d], 2);
      t.diagnostic(`waits of over a second, in ms: ${application.longWaitsMs}`);
      await a.waitForCommand("pg_replica doctor --strict");
      assert.equal(application.interruptions, 1);
      for (const machine of [a, b, c]) await machine.run(startPatroni, { status: 1 });
    });

    test("the manual's way back gives the running servers to Patroni", async () => {
      page.block("rm -r");
      const [unset, leave] = page.block("leave").split("\n");
      await a.run(`${unset} --yes`);
      for (const machine of [d, c, b]) await machine.run(`${leave} --yes`);
      assert.match(await a.run(`${leave} --yes`), /cannot fail over until you reset its pre_promote/);
      // The next move has only the standby that is tagged nosync to stand in.
      await d.run(`pg_ctlcluster ${major} pg_replica stop`);
      const directory = `/etc/postgresql/${major}/pg_replica`;
      const noStartAtBoot = page.block("start.conf").replace("/15/", `/${major}/`);
      for (const machine of [a, b, c]) {
        await machine.run(`${noStartAtBoot}
          sed 's|"data_dir"|"config_dir": "${directory}", &|' ${patroniFile}.moved > ${patroniFile}; rm ${patroniFile}.moved`);
        await machine.run(startPatroni);
        await machine.waitForCommand(`curl -skf https://${machine.address}:8008/health`);
      }
      await resumePatroni();
      await waitForPatroni([b, c]);
      await application.checkRows([a, b, c]);
    });

    test("a move that is killed at each step continues, and Patroni cannot start in between", async () => {
      await a.run(
        `mkdir -p /run/systemd/system; cat > /run/bin/systemctl <<'END'\n${systemctl}\nEND\nchmod 755 /run/bin/systemctl`,
      );
      const move = "pg_replica setup --from-patroni --yes";
      // The first attempt is given up after it has changed the server's files.
      assert.match(await a.run(killedAt(move, "stopping Patroni")), /From now on Patroni cannot fail over.*Going back/);
      await a.run("kill $(cat /run/patroni.pid) || true");
      await a.waitForCommand("! pgrep -f '^[^ ]*python3 .*/patroni '");
      const undo = page.block("rm -r").split("\n").slice(0, 2).join("\n");
      await a.run(`cd $(dirname ${await a.sql("SHOW config_file")}); PGDATA=${pgdata}; ${undo}
        systemctl start patroni.service; ${startPatroni}`);
      await a.waitForCommand(`curl -skf https://${a.address}:8008/primary`);
      await resumePatroni();
      await waitForPatroni([b, c]);
      const leftovers =
        "SELECT count(*) FROM pg_file_settings WHERE name ~ '^pg_replica' OR setting ~ 'pg_replica(_adopted|$)'";
      assert.equal(await a.sql(leftovers), "0");

      for (const step of ["pausing Patroni", "disabling Patroni", "adopting data directory"]) {
        await a.run(killedAt(move, step));
        await application.waitForCommits();
      }
      const resume = `kill -STOP $!; ${patronictl} resume --wait; kill -CONT $!; cat <&3`;
      assert.match(await a.run(atStep(move, "adopting data directory", resume)), /member "b" is not paused/);
      await a.run(`${patronictl} pause --wait`);
      await a.run(killedAt(move, "stopping Patroni"));
      await a.run(
        "grep -q WALG_FILE_PREFIX /etc/pg_replica/patroni.env; test -e /run/patroni.disabled; ! systemctl start patroni.service",
      );

      // The machine loses power. A member that does not answer afterwards might have been promoted.
      await a.run(
        `kill -KILL $(cat /run/patroni.pid) || true; runuser -u postgres -- pg_ctl stop -m immediate -D ${pgdata}`,
      );
      await b.run("kill -STOP $(cat /run/patroni.pid)");
      assert.match(await a.run(move, refused), /cannot start this server as the primary/);
      await b.run("kill -CONT $(cat /run/patroni.pid)");

      for (const step of ["stopping the server", "waiting for node", "completing the move"])
        await a.run(killedAt(move, step));
      const join = `${withFile(move)} --join ${tokenIn(await a.run(move))}`;
      await a.run("! grep -r ExecStopPost /{etc,run}/systemd/system/patroni.service.d");
      for (const step of [
        "pausing Patroni",
        "disabling Patroni",
        "stopping Patroni",
        "stopping the server",
        "adopting data",
      ])
        await b.run(killedAt(join, step));

      // The synchronous standby is down. Commits go on, but only with a second copy.
      await application.waitForCommits();
      const receiver = await c.sql("SELECT pid FROM pg_stat_wal_receiver");
      await c.run(`kill -STOP ${receiver}`);
      await a.waitForRows(
        "SELECT count(*) FROM pg_stat_activity WHERE query ~ '^INSERT' AND wait_event = 'SyncRep' AND now() - query_start > '2s'",
        "1",
      );
      await c.run(`kill -CONT ${receiver}`);

      for (const step of ["waiting for node", "completing the move"]) await b.run(killedAt(join, step));
      await b.run(join);

      // Until a moved member's key expires, patronictl may send its requests there, and exits with 0 if they are refused.
      await c.waitForCommand(`${patronictl} list -f tsv`, /^.*\nshop\tc\t.*$/);
      // An operator tries to promote the remaining standby.
      await c.run(`${patronictl} failover --candidate c --force > /dev/null 2>&1 < /dev/null &`);
      await c.waitForCommand("grep 'pre_promote script .* exited with 1' /var/log/patroni.log");
      await c.waitForCommand(`! ${patronictl} list | grep Leader`);
      // A resumed Patroni has no leader to follow. The standby can move nevertheless.
      await c.run(`${patronictl} resume --wait`);
      assert.doesNotMatch(await c.run(`${patronictl} show-config`), /pause/);
      await c.waitForRows("SELECT count(*) FROM pg_stat_wal_receiver", "0");
      assert.equal(await c.sql("SELECT pg_is_in_recovery()"), "t");

      await c.run(join);
      await checkMovedCluster([a, b, c], 1);
      await a.waitForCommand("pg_replica doctor --strict");
    });
  });
});
