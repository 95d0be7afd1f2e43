// Follows the manual's recipe for a pgBackRest repository host as written, over SSH. Only the time and /backup are substituted.
// @postgres installed
// @long
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { bindir } from "../../harness/installation.js";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";
import { debianProgram } from "../../support/debian-programs.js";

/** The machines have no systemd, so this stops the background process that `setup` uses instead. */
const systemctl = `systemctl() { pid=$(cat /run/pg_replica.pid); kill $pid; timeout 60 sh -c "while [ -e /proc/$pid ]; do sleep 0.1; done"; }`;

function blocks(heading: string, language = "sh"): string[] {
  const sections = readFileSync("docs/operating/archiving.md", "utf8").split(/^##+ /m);
  const section = sections.find((text) => text.startsWith(`${heading}\n`)) ?? assert.fail(heading);
  return [...section.matchAll(new RegExp(`^( *)\`\`\`${language}\n(.*?)\n *\`\`\``, "gms"))].map(
    ([, indent, block = ""]) =>
      block.replace(new RegExp(`^${indent}`, "gm"), "").replace("/usr/lib/postgresql/15/bin", bindir),
  );
}

withMachines("a pgBackRest repository host", () => {
  const shared = mkdtempSync("/tmp/pg_replica-manual-");
  const [createStanza, enable, backUp, restoreFiles = ""] = blocks("A pgBackRest repository host");
  let network: Network;
  let db1: Machine, db2: Machine, db3: Machine, vault: Machine;

  /** Runs on a terminal, and confirms every prompt. */
  function type(machine: Machine, commands = "", user = "root"): Promise<string> {
    writeFileSync(`${shared}/commands`, `cd; export PSQL_PAGER=cat\n${systemctl}\n${commands}\n`);
    return machine.run(`runuser -u ${user} -- bash -e ${shared}/commands`, { answers: [[/\[y\/N\]/, "y"]] });
  }

  /** Lets postgres log in to and from the machine, and creates what pgBackRest's package does. */
  async function prepare(machine: Machine, config = ""): Promise<void> {
    const sshd = execFileSync("scripts/test-tools/sshd.sh", ["--where"], { encoding: "utf8" }).trim();
    const hosts = [db1, db2, db3, vault].map(({ address, name }) => `${address} ${name}`);
    await machine.run(`apt-get install pg-replica
      install -d -o postgres -g postgres /var/lib/pgbackrest /var/log/pgbackrest ~postgres/.ssh
      echo '${hosts.join("\n")}' >> /etc/hosts
      echo '${config}' > /etc/pgbackrest.conf; chmod 644 /etc/pgbackrest.conf
      ln -s ${dirname(sshd)}/ssh /run/bin
      cd ~postgres/.ssh
      [ -e ${shared}/key ] || ${dirname(sshd)}/ssh-keygen -q -t ed25519 -N '' -f ${shared}/key
      install -o postgres -m 600 ${shared}/key id_ed25519
      install -o postgres -m 600 ${shared}/key.pub authorized_keys
      echo "[*]:2222 $(cat authorized_keys)" > known_hosts
      printf '%s\\n' 'Port 2222' 'ConnectTimeout 10' > config
      printf '%s\\n' 'Port 2222' 'HostKey /var/lib/postgresql/.ssh/id_ed25519' 'PidFile none' 'Subsystem sftp internal-sftp' "SetEnv PATH=$PATH" > sshd_config
      runuser -u postgres -- ${sshd} -f $PWD/sshd_config`);
  }

  after(() => {
    for (const machine of [db1, db2, db3, vault]) machine?.destroy();
    network?.close();
    rmSync(shared, { recursive: true });
  });

  /** Returns the number of backups so far that were taken from a standby. */
  async function takeBackup(): Promise<string> {
    await type(vault, backUp, "postgres");
    return vault.run("grep 'wait for replay on the standby' /var/log/pgbackrest/main-backup.log | wc -l");
  }

  test("a backup is taken from a standby, right after the rolling restart has moved the primary", async () => {
    execFileSync("chown", ["postgres", shared]);
    network = await Network.create(["db1", "db2", "db3", "vault"]);
    const boot = (name: string) => Machine.boot(network, name, shared);
    [db1, db2, db3, vault] = await Promise.all([boot("db1"), boot("db2"), boot("db3"), boot("vault")]);
    const [ofHost, ofNode] = blocks("A pgBackRest repository host", "ini");
    await prepare(vault, ofHost);
    await Promise.all([db1, db2, db3].map((machine) => prepare(machine, ofNode)));
    const token = tokenIn(await db1.run("pg_replica setup --yes --set pg_replica.failover_timeout_ms=8000"));
    for (const machine of [db2, db3]) await machine.run(`pg_replica setup --yes --join ${token}`);
    await db1.sql("CREATE TABLE notes AS SELECT 'before the backup' AS note");
    await type(vault, createStanza, "postgres");
    await db1.waitForCommand("pg_replica restart --rolling --dry-run");
    await type(db1, enable);
    assert.equal(await takeBackup(), "1");
    assert.doesNotMatch(
      await vault.run("cat /var/lib/pgbackrest/backup/main/latest/backup.manifest"),
      /pg_data\/pg_replica\//,
    );
  });

  test("with the files and options of the Ansible role, a node reads that repository over SFTP", async () => {
    const vars = {
      pg_replica_backup_ssh_key: readFileSync(`${shared}/key`, "utf8").trim(),
      pg_replica_backup_known_hosts: `[vault]:2222 ${readFileSync(`${shared}/key.pub`, "utf8")}`,
    };
    // A machine has its own /tmp, which hides a source tree that is there.
    cpSync("packaging/ansible/roles", `${shared}/roles`, { recursive: true });
    const tasks = [
      { import_role: { name: "pg_replica", tasks_from: "backup-ssh" } },
      { copy: { content: "{{ pg_replica_sftp_options | join(' ') }}", dest: "/run/options" } },
    ];
    writeFileSync(`${shared}/play.json`, JSON.stringify([{ hosts: "localhost", gather_facts: false, vars, tasks }]));
    await db3.run(`HOME=/run ansible-playbook ${shared}/play.json </dev/null 2>&1 | cat; test -e /run/options`);
    // Debian 12's pgBackRest has no SFTP. Without ~/.ssh, nothing but the role's files can let it in.
    const listing = await db3.run(`mount -t tmpfs none ~postgres/.ssh; trap 'umount ~postgres/.ssh' EXIT
      export PATH=${join(debianProgram("pgbackrest"), "../../pgbackrest/path")}:$PATH
      pg_replica backup list --repo sftp://postgres@vault:2222/var/lib/pgbackrest $(cat /run/options)`);
    assert.match(listing, /\d{8}-\d{6}F.*can be restored from/s);
  });

  test("a backup works while the former primary is down, and the first one is restored to a time after the failover", async () => {
    const nodes = [db1, db2, db3];
    const isPrimary = async (machine: Machine) => (await machine.sql("SELECT pg_is_in_recovery()")) === "f";
    const roles = await Promise.all(nodes.map(isPrimary));
    const lost = nodes[roles.indexOf(true)] ?? assert.fail("no primary");
    const [first = db1, second = db1] = nodes.filter((machine) => machine !== lost);
    await lost.crash();
    await first.waitForCommand(
      "pg_replica list",
      new RegExp(`(${first.name}|${second.name})\\b.*(Leader|Primary).*running`, "i"),
    );
    const primary = (await isPrimary(first)) ? first : second;
    await primary.waitForRows("SHOW transaction_read_only", "off");
    await primary.sql("INSERT INTO notes VALUES ('after the failover')");
    const time = await primary.sql("SELECT now()");
    await primary.sql("DROP TABLE notes");
    await primary.waitForRows("SELECT state FROM pg_stat_replication", "streaming");
    assert.equal(await takeBackup(), "2");

    const [retire, restore = "", recover = "", detach, adopt = ""] = blocks("Point-in-time recovery");
    for (const machine of [first, second]) await type(machine, retire);
    const steps = [restore.replace(/^cp .*/m, restoreFiles), recover.replace(/^restore_command .*\n/m, ""), detach];
    await type(first, steps.join("\n").replaceAll("2030-01-31 03:00:00+01", time), "postgres");
    await vault.run(`cp ~postgres/cluster.yml ${shared}`);
    await type(first, adopt.replace("/backup", shared));
    assert.equal(await first.sql("TABLE notes"), "before the backup\nafter the failover");
    // This waits for a segment of the new cluster to reach the repository.
    await type(first, "psql -Xqc CHECKPOINT; pgbackrest --stanza=main check", "postgres");
  });
});
