// Runs the manual's procedures as written, on a cluster that `setup` created. Only paths, the token and the time are substituted.
// @long

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { after, test } from "node:test";
import { bindir } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";

/** The machines have no systemd, so this stops or starts the background process that `setup` uses instead. */
const systemctl = `systemctl() { if [ $1 = enable ]; then pg_replica setup --yes; return; fi; pid=$(cat /run/pg_replica.pid); kill $pid; timeout 60 sh -c "while [ -e /proc/$pid ]; do sleep 0.1; done"; }`;

withMachines("the manual's procedures", () => {
  const shared = mkdtempSync("/tmp/pg_replica-manual-");
  let network: Network;
  let db1: Machine, db2: Machine, db3: Machine, db4: Machine;

  /** Returns the shell blocks between a heading and the next one. */
  function blocks(page: string, heading: string): string[] {
    const sections = readFileSync(`docs/operating/${page}.md`, "utf8").split(/^##+ /m);
    const section = sections.find((text) => text.startsWith(`${heading}\n`)) ?? assert.fail(heading);
    return [...section.matchAll(/^( *)```sh\n(.*?)\n *```/gms)].map(([, indent, block = ""]) =>
      block
        .replace(new RegExp(`^${indent}`, "gm"), "")
        .replace(/\/usr\/local\/bin|(?<=[ "])(?=\/(archive|backup)\/)/g, shared)
        .replace("/usr/lib/postgresql/15/bin", bindir),
    );
  }

  /** Runs on a terminal, and confirms every prompt. */
  function type(machine: Machine, commands = "", user = "root"): Promise<string> {
    writeFileSync(`${shared}/commands`, `export PSQL_PAGER=cat\n${systemctl}\n${commands}\n`);
    return machine.run(`runuser -u ${user} -- bash -e ${shared}/commands`, { answers: [[/\[y\/N\]/, "y"]] });
  }

  const newToken = async (on: Machine) => tokenIn(await type(on, blocks("nodes", "Adding a node")[0]));
  const join = (on: Machine, token: string) => type(on, blocks("nodes", "Adding a node")[1]?.replace("TOKEN", token));
  const expectReady = (on: Machine) => on.waitForCommand("pg_replica doctor", /would work now/);

  after(() => {
    for (const machine of [db1, db2, db3, db4]) machine?.destroy();
    network?.close();
    rmSync(shared, { recursive: true });
  });

  test("the procedure for adding nodes works as written", async () => {
    execFileSync("install", ["-d", "-o", "postgres", shared, `${shared}/archive`, `${shared}/backup`]);
    network = await Network.create(["db1", "db2", "db3", "db4"]);
    const boot = (name: string) => Machine.boot(network, name, shared);
    [db1, db2, db3, db4] = await Promise.all([boot("db1"), boot("db2"), boot("db3"), boot("db4")]);
    await Promise.all([db1, db2, db3, db4].map((machine) => machine.run("apt-get install pg-replica")));
    await db1.run("pg_replica setup --yes --set pg_replica.failover_timeout_ms=8000");
    for (const machine of [db2, db3]) await join(machine, await newToken(db1));
    await expectReady(db1);
  });

  test("the procedures for changing parameters and for quorum mode work as written", async () => {
    await type(db3, blocks("parameters", "Changing a parameter")[0]?.replace("2GB", "64MB"));
    assert.equal(await db1.sql("SHOW work_mem"), "64MB");
    const [leaveQuorumMode = ""] = blocks("quorum-mode", "Changing the mode");
    await type(db3, leaveQuorumMode);
    await db1.waitForRows("SELECT synchronous FROM pg_replica.status()", "async");
    await type(db3, leaveQuorumMode.replace("async", "quorum"));
    await db1.waitForCommand("pg_replica list", /Quorum Standby/);
  });

  test("the switchover procedure works as written", async () => {
    assert.match(await type(db3, blocks("switchover", "Switching over")[0]), /db2 is the primary/);
    await expectReady(db2);
    // doctor can pass while the old primary is still restarting, and the next procedure needs its agent.
    await db2.waitForRows("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "2");
    await db1.waitForCommand("pg_replica reinit db3 --dry-run");
  });

  test("the procedures for replacing a node's data, disk and host work as written", async () => {
    assert.match(await type(db1, blocks("nodes", "Damaged data")[0]), /is streaming/);
    await type(db3, blocks("nodes", "A lost disk")[0]?.replace("TOKEN", await newToken(db1)));
    await expectReady(db1);
    db3.destroy();
    const [remove, rotateCa] = blocks("nodes", "A lost host");
    assert.match(await type(db1, remove), /The rotation is complete/);
    await type(db1, rotateCa);
    assert.match(await join(db4, await newToken(db1)), new RegExp(`${/All checks passed/.source} on db1, db2, db4`));
  });

  test("the procedure for a point-in-time restore works on a tagged standby's backup", async () => {
    const [enable, script = ""] = blocks("archiving", "Archiving WAL");
    writeFileSync(`${shared}/archive-wal`, script, { mode: 0o755 });
    await db2.run("pg_replica config set --node db4 pg_replica.tags=nofailover --yes");
    await db2.waitForCommand("pg_replica restart --rolling --dry-run");
    await type(db2, enable);
    await type(db4, blocks("archiving", "Taking a backup")[0], "postgres");
    await db1.sql("CREATE TABLE notes AS SELECT 'kept' AS note");
    const time = await db1.sql("SELECT now()");
    const segment = await db1.sql("DROP TABLE notes; SELECT pg_walfile_name(pg_switch_wal())");
    await db1.waitForCommand(`test -e ${shared}/archive/${segment}`);

    const [retire, restore = "", recover = "", detach, adopt] = blocks("archiving", "Point-in-time recovery");
    for (const machine of [db4, db2, db1]) await type(machine, retire);
    const dryRun = () => db1.run("pg_replica setup --adopt -D ~postgres/pg_replica --dry-run", { status: 2 });
    const discard = () => db1.run("rm -r ~postgres/pg_replica");
    await db1.run(`cp -a ${shared}/backup/base ~postgres/pg_replica`);
    assert.match(await dryRun(), /has the state directory.*Point-in-time recovery/s);
    await db1.run("rm -r ~postgres/pg_replica/pg_replica");
    assert.match(await dryRun(), /is a standby.*Point-in-time recovery/s);
    await db1.run("rm ~postgres/pg_replica/standby.signal");
    assert.match(await dryRun(), /cannot become the first primary: pg_replica.tags is "nofailover"/);
    await discard();

    await type(db1, [restore, recover.replace("2030-01-31 03:00:00+01", time), detach].join("\n"), "postgres");
    const token = tokenIn(await type(db1, adopt));
    for (const machine of [db2, db4]) await join(machine, token);
    await expectReady(db1);
    assert.equal(await db4.sql("TABLE notes; SHOW work_mem; SHOW pg_replica.tags"), "kept\n64MB\nnofailover");
    assert.match(await db2.sql("SHOW archive_command"), /archive-wal/);
  });

  test("the way out when no agent runs, and the way back, lose no commit and re-clone no node", async () => {
    const nodes = [db1, db2, db4];
    await db1.waitForCommand("pg_replica list", /Quorum Standby/);
    await db1.sql("CREATE TABLE orders AS SELECT 1 AS id");
    const file = `~postgres/pg_replica/${await db1.sql("SELECT pg_relation_filepath('notes')")}`;
    const inodes = () => Promise.all(nodes.map((machine) => machine.run(`stat -c '%i %w' ${file}`)));
    const before = await inodes();

    const runAgentsWith = (program: string) =>
      writeFileSync(`${shared}/node`, `#!/bin/sh\nexec ${program} "$@"\n`, { mode: 0o755 });
    runAgentsWith("false");
    for (const machine of nodes) {
      await machine.sql(`ALTER SYSTEM SET pg_replica.node_path = '${shared}/node'; SELECT pg_reload_conf()`);
      await machine.waitForRows("SHOW pg_replica.node_path", `${shared}/node`);
    }
    const lastAgent = "grep -o 'agent started with PID [0-9]*' /var/log/pg_replica.log | tail -1 | cut -d' ' -f5";
    await Promise.all(nodes.map((machine) => machine.run(`kill -KILL $(${lastAgent})`)));
    const pointer = /"No agent runs" in docs\/operating\/troubleshooting.md/;
    await db1.waitForRows("SHOW transaction_read_only", "on");
    await assert.rejects(db1.sql("SELECT pg_replica.status()"), ({ message }: Error) => pointer.test(message));
    for (const command of ["doctor", "list"]) assert.match(await db2.run(`pg_replica ${command} || true`), pointer);

    const [disable, start = "", stop, promote] = blocks("troubleshooting", "No agent runs");
    const inSameShell = (machine: Machine, commands = "") =>
      type(machine, `${start.split("\n")[0]}\n${commands}`, "postgres");
    for (const machine of nodes) await type(machine, disable);
    for (const machine of nodes) await type(machine, start, "postgres");
    const positionOf = async (machine: Machine) =>
      /\d+ \| [0-9A-F]+\/[0-9A-F]+/.exec(await inSameShell(machine, start.split("\n").at(-1)))?.[0];
    // The former primary would be the easier choice.
    await waitFor(
      "db2 to be as advanced as db1",
      async () => (await positionOf(db2)) === ((await positionOf(db1)) ?? "none"),
      60_000,
      500,
    );
    for (const machine of [db1, db4]) await inSameShell(machine, stop);
    await inSameShell(db2, promote);
    await db2.sql("ALTER SYSTEM SET wal_keep_size = 0; SELECT pg_reload_conf()");
    for (const id of [2, 3, 4]) await db2.sql(`INSERT INTO orders VALUES (${id}); SELECT pg_switch_wal(); CHECKPOINT`);

    runAgentsWith(process.execPath);
    const [keepWal, refound, rejoin, releaseWal] = blocks("troubleshooting", "Returning to a cluster");
    await inSameShell(db2, keepWal);
    await type(db2, refound);
    await db2.waitForCommand("pg_replica list", /db2 .*Primary/);
    await db2.sql("INSERT INTO orders VALUES (5); CHECKPOINT");
    for (const machine of [db1, db4]) await type(machine, rejoin?.replace("TOKEN", await newToken(db2)));
    await db2.waitForRows("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "2");
    await type(db2, releaseWal, "postgres");
    await expectReady(db2);
    await db2.waitForCommand("pg_replica list", /Quorum Standby/);
    for (const machine of nodes) await machine.waitForRows("SELECT sum(id) FROM orders", "15");
    assert.deepEqual(await inodes(), before);
  });
});
