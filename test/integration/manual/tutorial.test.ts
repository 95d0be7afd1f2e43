// Types the commands of docs/tutorial.md into terminals on four machines, and checks the output that it shows.
// PG_REPLICA_TRANSCRIPT=1 logs the whole output, from which to update the page.
// @common
// @postgres installed
// @long

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, rmSync } from "node:fs";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { parseJoinToken } from "../../../src/transport/join-token.js";
import { bindir, temporaryDirectory } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { Machine, tokenIn, withMachines } from "../../lab/machines.js";
import { Network } from "../../lab/network.js";
import { commandsOf, expectSample } from "./tutorial.js";

const names = ["db1", "db2", "db3"];
const password = "the application's password";
const answers = [
  [/\[y\/N\]/, "y"],
  [/Enter (new password for user "app"|it again): |Password for user app: /, password],
] as const;

/** These change nothing, so a reader repeats them until the cluster has settled. */
const inquiry = /^(curl|pg_replica (list|doctor|explain))\b/;

const uriIn = (output: string) => /postgresql:\/\/app@\S+/.exec(output)?.[0] ?? assert.fail(output);

withMachines("the tutorial", () => {
  const shared = temporaryDirectory();
  const machines = new Map<string, Machine>();
  const on = (name: string) => machines.get(name) ?? assert.fail(`no machine ${name}`);
  let network: Network;
  let token = "";
  let proxyToken = "";
  let uri = "";
  /** Leads through the application's proxy, whereas `uri` names the servers. */
  let url = "";

  const fillIn = (command: string) =>
    command.replace("TOKEN", token).replace("URL", url).replace("'SECRET'", `"${password}"`);
  const type = (host: string, command: string): Promise<string> =>
    on(host).run(`export PSQL_PAGER=cat\n${fillIn(command)}`, { answers: [...answers, [/Proxy token: /, proxyToken]] });

  /** Runs the commands of one step, and returns their output. */
  async function follow(heading: string, commands = commandsOf(heading)): Promise<string> {
    let transcript = "";
    for (const { host, command, sample } of commands) {
      const attempt = async () => {
        const output = await type(host, command);
        expectSample(output, sample);
        return { output };
      };
      const { output } = await (inquiry.test(command) ? waitFor(command, attempt, 120_000, 1000) : attempt());
      if (command === "pg_replica setup") token = tokenIn(output);
      if (command.startsWith("pg_replica proxy token")) proxyToken = /pgrproxy1\.\S+/.exec(output)?.[0] ?? "";
      if (command.startsWith("pg_replica proxy setup")) url = uriIn(output);
      transcript += `${output}\n`;
    }
    return transcript;
  }

  async function asApplication(statement: string): Promise<string> {
    const env = { PGPASSWORD: password };
    return (await promisify(execFile)(`${bindir}/psql`, ["-XAtq", "-c", statement, uri], { env })).stdout.trim();
  }

  async function expectEncryptedStandbys(primary: Machine): Promise<void> {
    const expected = names.flatMap((name) => (name === primary.name ? [] : [`streaming|t|/CN=${name}`])).join("\n");
    const query = "SELECT state, ssl, client_dn FROM pg_stat_replication LEFT JOIN pg_stat_ssl USING (pid) ORDER BY 3";
    await primary.waitForRows(query, expected);
  }

  after(() => {
    for (const machine of machines.values()) machine.destroy();
    network?.close();
    rmSync(shared, { recursive: true, force: true, maxRetries: 10 });
  });

  test("has an application's URL and backups after at most 12 commands, none of which is compound or edits a file", () => {
    const steps = ["Create the cluster", "Admit the application", "Start the application's proxy", "Set up backups"];
    const commands = steps.flatMap(commandsOf);
    assert(commands.length <= 12, `${commands.length} commands`);
    for (const { command } of commands) {
      assert.match(command, /^(apt-get install|pg_replica|runuser -u postgres -- psql) [^;&|<>$`]+$/);
    }
    const page = readFileSync("docs/tutorial.md", "utf8");
    const all = [...page.matchAll(/^## \d\. (.*)/gm)].flatMap(([, heading = ""]) => commandsOf(heading));
    assert(all.length <= 19, `${all.length} commands in all`);
  });

  test("builds a cluster that is ready to fail over", async () => {
    network = await Network.create([...names, "app"]);
    for (const name of [...names, "app"]) machines.set(name, await Machine.boot(network, name, shared));
    for (const name of names) await on(name).run(`mount --bind ${shared} /mnt; install -d -o postgres /mnt/backups`);
    const transcript = (await follow("Create the cluster")) + (await follow("Admit the application"));
    await on("db1").run(`cp /var/lib/pg_replica/ca.crt ${shared}`);
    uri = uriIn(await on("db1").run(`pg_replica uri --user app --dbname app --sslrootcert ${shared}/ca.crt`));
    assert.match(
      transcript,
      /Failover would work now.*in the background.*postgresql:\/\/.*config allow.*proxy token.*proxy setup/s,
    );
    assert.doesNotMatch(transcript, /ERROR|warning:/);
    assert.match(transcript, /postgresql:\S+&sslmode=verify-full&sslrootcert=\/var\/lib\/pg_replica\/ca.crt\s/);
    const [, planned] = /shared_buffers = (\d+MB)/.exec(transcript) ?? assert.fail(transcript);
    const isPlanned = `SELECT pg_size_bytes(current_setting('shared_buffers')) = pg_size_bytes('${planned}')`;
    for (const name of names) assert.equal(await on(name).sql(isPlanned), "t");
    await expectEncryptedStandbys(on("db1"));
    await asApplication("CREATE TABLE notes AS SELECT 'before' AS note");
  });

  test("commands need no options, as root or as postgres", async () => {
    assert.match(await on("db2").run("pg_replica doctor --strict"), /All checks passed/);
    assert.match(await on("db3").run("runuser -u postgres -- pg_replica token list"), /used .* db2,db3/);
    assert.match(await on("db3").run(`pg_replica list --host ${on("db1").address}`), /streaming/);
    await on("db1").waitForRows("SELECT current_setting('pg_replica.peers') ~ 'db1=.*db2=.*db3='", "t");
    assert.equal(await on("db1").run("pg_replica config check -f json"), "[]");
  });

  test("the replication password is useless without TLS and a node certificate", async () => {
    const login = `psql -w "host=${on("db1").address} user=replicator dbname=postgres passfile=/var/lib/pg_replica/pgpass`;
    assert.match(await on("db2").run(`${login} sslmode=disable" -l`, { status: 2 }), /pg_hba.conf rejects/);
    assert.match(await on("db2").run(`${login} sslmode=require" -l`, { status: 2 }), /requires a valid client cert/);
  });

  test("no secret is in the data directory, the Raft log, a report, the log or a command line", async () => {
    const { secret } = parseJoinToken(token) ?? assert.fail();
    // Line 3 of a key file holds most of the private part; the next line is public.
    const found = await on("db1").run(`cd /var/lib/pg_replica
      { cat cluster.secret; cut -d: -f5 pgpass; sed -sn 3p node.key ca.key; } > /run/secrets
      pg_replica report --output /run/report.tar.gz > /dev/null && tar -C /var/log -xf /run/report.tar.gz
      grep -lsFf /run/secrets /proc/[0-9]*/cmdline || true
      grep -rlFf /run/secrets -e ${token} -e ${secret} . ~postgres/pg_replica /etc/pg_replica /var/log | sort`);
    assert.deepEqual(found.split("\n"), ["./ca.key", "./cluster.secret", "./node.key", "./pgpass"]);
  });

  test("the application can use all three addresses, and a repeated setup restarts no proxy", async () => {
    assert.notEqual(uri, "", "the cluster was not built");
    const app = on("app");
    assert.doesNotMatch(await follow("Start the application's proxy"), /warning:|machine is lost/);
    assert.equal(
      url,
      "postgresql://app@127.0.0.1:5000/app?sslmode=verify-full&sslrootcert=/var/lib/pg_replica-proxy.public/ca.crt",
    );
    const psql = (port: number, query: string) =>
      `PGPASSWORD="${password}" psql -XAt '${url.replace(":5000", `:${port}`)}' -c "${query}"`;
    assert.equal(await app.run(psql(5000, "SELECT inet_client_addr()")), app.address);
    await app.waitForCommand(psql(6432, "SELECT pg_is_in_recovery()"), /^f$/);
    await app.waitForCommand(psql(5001, "SELECT pg_is_in_recovery()"), /^t$/);
    const printUri = "pg_replica uri --address primary --user app --dbname app";
    await on("db1").waitForCommand(printUri);
    assert.equal(uriIn(await on("db1").run(printUri)), url);
    const pids = await app.run("cat /run/pg_replica-*.pid");
    assert.equal(uriIn(await app.run("pg_replica proxy setup")), url);
    assert.equal(await app.run("cat /run/pg_replica-*.pid"), pids);
  });

  test("adds backups and monitoring, and switches over", async () => {
    assert.notEqual(uri, "", "the cluster was not built");
    await on("db1").waitForCommand("pg_replica doctor --strict");
    await follow("Set up backups");
    await on("db1").waitForCommand("pg_replica backup list", /\| full \|/);
    await follow("Check and monitor the cluster");
    await on("db1").waitForCommand("pg_replica switchover --candidate db1 --dry-run");
    await follow("Switch over");
    await expectEncryptedStandbys(on("db1"));
    await on("db1").waitForCommand("pg_replica doctor --strict");
  });

  test("a connected client writes again after a failover with a rewind", async () => {
    assert.notEqual(uri, "", "the cluster was not built");
    const db1 = on("db1");
    const key = await db1.run("sha256sum /var/lib/pg_replica/node.key");
    for (const name of names) await on(name).waitForRows("TABLE notes", "before", "app");
    const [client = assert.fail(), ...inquiries] = commandsOf("Rehearse a failover");
    await on(client.host).run(`cat > /run/client <<'END'\n${fillIn(client.command)}\nEND
      setsid bash /run/client < /dev/null &> /run/client.log & echo $! > /run/client.pid`);
    const waitForTwoWrites = ({ address }: Machine) =>
      on(client.host).waitForCommand("cat /run/client.log", new RegExp(`\\|${address}\\n.*\\|${address}$`));
    await waitForTwoWrites(db1);
    const heal = await network.cut(
      ["db2", "db3", "app"].flatMap((name) => [["db1", name] as const, [name, "db1"] as const]),
    );
    // Writes WAL that the others never get, whether or not the lease has expired yet.
    await db1.sql("CHECKPOINT");
    const findSuccessor = async () => {
      const address = await asApplication("SELECT host(inet_server_addr())");
      return [on("db2"), on("db3")].find((machine) => machine.address === address);
    };
    const successor = await waitFor("the application to reach a new primary", findSuccessor, 120_000, 500);
    await waitForTwoWrites(successor);
    expectSample(await on(client.host).run("kill -- -$(cat /run/client.pid); cat /run/client.log"), client.sample);
    await follow("Rehearse a failover", inquiries);
    await heal();
    await follow("Bring the machine back");
    await expectEncryptedStandbys(successor);
    assert.match(await db1.log(), /rewound/);
    await asApplication("INSERT INTO notes VALUES ('after')");

    // The server can stream before its new agent has heard from the primary.
    await db1.waitForCommand("pg_replica switchover --candidate db1 --dry-run");
    await db1.run("pg_replica switchover --candidate db1 --yes");
    const rows = await asApplication("SELECT host(inet_server_addr()), string_agg(note, ',') FROM notes");
    assert.equal(rows, `${db1.address}|before,after`);
    assert.equal(await db1.run("sha256sum /var/lib/pg_replica/node.key"), key);
  });

  test("a node can also get proxies for other hosts, and whatever names them warns of its loss", async () => {
    const db2 = on("db2");
    // A former primary restarts after the switchover, and its ports are free meanwhile.
    await db2.waitForCommand("pg_replica switchover --candidate db2 --dry-run");
    assert.match(await db2.run("pg_replica proxy setup --read-port 8008", { status: 2 }), /port 8008 is in use/);
    for (const command of ["setup --proxies --yes", "proxy setup", "uri --address primary", "list"]) {
      const output = await db2.run(`pg_replica ${command}`);
      assert.match(output, /machine is lost.*never try a second host.*application's host/s, command);
    }
    for (const port of [5000, 5001, 6432])
      await on("app").waitForCommand(
        `PGPASSWORD="${password}" psql -h ${db2.address} -p ${port} -U app -c "TABLE orders"`,
      );
  });
});
