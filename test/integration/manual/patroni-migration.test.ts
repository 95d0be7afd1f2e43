// Migrates a running Patroni cluster with etcd as "Moving by hand" in docs/setup/migration.md describes.
// @postgres installed
import "../../support/features.js";
import assert from "node:assert/strict";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, rmSync, statSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";
import { type TestContext, test } from "node:test";
import { promisify } from "node:util";
import { PatroniCluster, patroniProblem, patroniVersion } from "../../../bench/failover/patroni-cluster.js";
import { findAgent, readView } from "../../../src/cli/client/agent-client.js";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { account, bindir, temporaryDirectory } from "../../harness/installation.js";
import { trackLog } from "../../harness/logs.js";
import { waitFor } from "../../harness/wait.js";
import { debianProgram } from "../../support/debian-programs.js";

const page = readFileSync("docs/setup/migration.md", "utf8");
const steps = {
  convert: /^## Moving by hand.*?```sh\n(.*?)\n```/ms.exec(page)?.[1] ?? assert.fail("the page has no conversion"),
  pause: "patronictl -c a.yml pause --wait",
  stopPatroni: "systemctl disable --now patroni",
  init: "pg_replica init OPTIONS --yes\npg_ctl stop -m fast\nsystemctl enable --now pg_replica",
  join: "pg_ctl stop -m fast\npg_replica join OPTIONS --from 10.0.0.1 --wait 1min --yes\nsystemctl enable --now pg_replica",
  apply: "pg_replica config apply cluster.yml --yes",
  dropSlots: `psql -c "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name IN ('a', 'b', 'c')"`,
  check: "pg_replica doctor\npg_replica switchover --yes",
};
const timeoutMs = 120_000;
const pollMs = 250;

/** One of the page's hosts. They all share this machine, so each gets its own ports, and `supervise` stands in for systemd. */
class Host {
  readonly pgdata: string;
  #service: ChildProcess | undefined;

  constructor(
    readonly name: string,
    readonly raftPort: number,
    readonly directory: string,
    readonly patroni: PatroniCluster,
  ) {
    this.pgdata = join(directory, name);
  }

  get #spawnOptions() {
    const { directory: cwd, pgdata } = this;
    const server = {
      PGDATA: pgdata,
      PGHOST: cwd,
      PGPORT: String(this.patroni.config(this.name).port),
      PGUSER: "postgres",
    };
    return { ...account, cwd, env: { PATH: `${bindir}:${process.env.PATH}`, HOME: cwd, LANG: "C.UTF-8", ...server } };
  }

  /** Returns the command's standard error. */
  async run(command: string): Promise<string> {
    if (command.startsWith("systemctl disable --now patroni")) {
      await this.patroni.stopPatroni(this.name);
    } else if (command === "systemctl enable --now pg_replica") {
      this.#service = spawn("sh", ["-c", 'exec pg_replica supervise >>"$PGDATA.supervise.log" 2>&1'], {
        ...this.#spawnOptions,
        stdio: "ignore",
      });
    } else {
      const failed = (error: Error & { stdout: string }) => assert.fail(error.message + error.stdout);
      return (await promisify(execFile)("sh", ["-ec", command], this.#spawnOptions).catch(failed)).stderr;
    }
    return "";
  }

  /** Runs the commands of a step, with its placeholders replaced. */
  async step(name: keyof typeof steps, replacements: Readonly<Record<string, string>> = {}): Promise<string> {
    let block = steps[name];
    for (const [from, to] of Object.entries(replacements)) block = block.replace(from, to);
    let output = "";
    for (const command of block.split("\n")) output += await this.run(command);
    return output;
  }

  async value(text: string): Promise<unknown> {
    const { rows } = await withClient(this.patroni.config(this.name), (client) =>
      client.query({ text, rowMode: "array" }),
    );
    return rows[0]?.[0];
  }

  async view() {
    return readView(await findAgent({ pgdata: this.pgdata }));
  }

  async waitUntilStreaming(): Promise<void> {
    const isStreaming = async () => {
      const { state, raftRole = "" } = (await this.view()).members.find(({ name }) => name === this.name) ?? {};
      return (state === "streaming" && ["voter", "leader"].includes(raftRole)) || `${state}, ${raftRole}`;
    };
    await waitFor(`${this.name} to stream and vote`, isStreaming, timeoutMs, pollMs);
  }

  async stop(): Promise<void> {
    if (this.#service?.kill("SIGQUIT")) await once(this.#service, "exit");
  }
}

const options = { skip: patroniProblem() ?? false };

test("a cluster of the machine's own Patroni keeps its data, settings, slots and health checks", options, (t) =>
  checkMigration(t, { synchronousMode: "true", hasSlotsOnStandbys: false }),
);

test(
  "a cluster of Patroni 4 in quorum mode keeps them too, and loses the member slots on its standbys",
  options,
  (t) => {
    const { PATH } = process.env;
    process.env.PATH = [dirname(debianProgram("patroni")), PATH].join(delimiter);
    t.after(() => Object.assign(process.env, { PATH }));
    assert.match(patroniVersion(), /^patroni 4\./);
    return checkMigration(t, { synchronousMode: "quorum", hasSlotsOnStandbys: true });
  },
);

interface Source {
  /** Patroni's `synchronous_mode`. */
  readonly synchronousMode: string;
  /** Since version 4, Patroni keeps a slot for every other member on the standbys too. */
  readonly hasSlotsOnStandbys: boolean;
}

async function checkMigration(t: TestContext, { synchronousMode, hasSlotsOnStandbys }: Source): Promise<void> {
  const directory = temporaryDirectory();
  const times = { ttl: 20, loop_wait: 2, retry_timeout: 8, primary_start_timeout: 300 };
  const settings = { shared_buffers: "32MB", shared_preload_libraries: "pg_stat_statements" };
  const patroni = await PatroniCluster.prepare({ directory, bindir, times, settings, debianLayout: true });
  const ports = await freePorts(3);
  const hosts = patroni.servers.map(({ name }, index) => new Host(name, ports[index] ?? 0, directory, patroni));
  const saveLogs = hosts.flatMap(({ pgdata }) => [trackLog(`${pgdata}.log`), trackLog(`${pgdata}.supervise.log`)]);
  t.after(async () => {
    for (const save of saveLogs) save();
    await Promise.all(hosts.map((host) => host.stop()));
    await patroni.stop();
    rmSync(directory, { recursive: true, force: true });
  });
  await patroni.start();
  const leader = await patroni.steady();
  const primary = hosts.find(({ name }) => name === leader.name);
  assert(primary !== undefined);
  const standbys = hosts.filter((host) => host !== primary);
  for (const [index, host] of [primary, ...standbys].entries())
    await host.run(`cp ${host.name}.json ${"abc"[index]}.yml`);
  await primary.run(
    `patronictl -c a.yml edit-config --force -p work_mem=7MB -s synchronous_mode=${synchronousMode} -s slots.backup.type=physical`,
  );
  const isSynchronous = async () => (await primary.value("SHOW synchronous_standby_names")) !== "";
  await waitFor("a synchronous standby", isSynchronous, timeoutMs, pollMs);
  for (const host of hasSlotsOnStandbys ? standbys : []) {
    const hasSlots = async () => (await host.value("SELECT count(*) FROM pg_replication_slots")) === "3";
    await waitFor(`two member slots and the permanent one on ${host.name}`, hasSlots, timeoutMs, pollMs);
  }
  await primary.value("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS id");
  const inodes = () => hosts.map(({ pgdata }) => statSync(join(pgdata, "base", "1", "PG_VERSION")).ino);
  const originalInodes = inodes();

  await primary.run(`umask 077; echo '*:*:*:replicator:${patroni.config(primary.name).password}' > .pgpass`);
  const report = await primary.step("convert");
  assert.match(report, /etcd3: not needed/);
  const peers = hosts.map(({ name, raftPort }) => `${name}=127.0.0.1:${raftPort}`).join(",");
  const printedOptions = ({ name }: Host) => new RegExp(`join on ${name}:\n(.*)`).exec(report)?.[1] ?? "";
  const placeholders = (host: Host) => ({
    OPTIONS: `${printedOptions(host)} --peers ${peers} --raft-port ${host.raftPort} --set pg_replica.listen_addresses=127.0.0.1`,
    "10.0.0.1": `127.0.0.1:${primary.raftPort}`,
  });
  await primary.step("pause");
  const init = `pg_replica init ${placeholders(primary).OPTIONS}`;
  const preview = await primary.run(`${init} --dry-run >&2`);
  assert.match(preview, /warning: Patroni is still connected/);
  assert.doesNotMatch(preview, /not checked/);
  for (const host of hosts) await host.step("stopPatroni");
  await primary.value("INSERT INTO kept VALUES (0)");
  await primary.step("init", placeholders(primary));
  for (const host of standbys) {
    await host.run(`cp -p ${primary.pgdata}.secret $PGDATA.secret`);
    await host.step("join", placeholders(host));
    await host.waitUntilStreaming();
    await primary.value("INSERT INTO kept VALUES (0)");
  }
  await primary.step("apply");
  for (const host of [primary, ...standbys])
    await host.step("dropSlots", { "'a', 'b', 'c'": hosts.map(({ name }) => `'${name}'`).join() });
  await primary.step("check");
  await primary.waitUntilStreaming();

  await waitFor("quorum mode", async () => (await primary.view()).synchronous === "quorum", timeoutMs, pollMs);
  const successor = (await primary.view()).primary;
  assert.notEqual(successor, primary.name);
  assert.deepEqual(inodes(), originalInodes, "no node was cloned again");
  for (const host of hosts) {
    assert.equal(await host.value("SELECT count(*) FROM kept"), "1003");
    assert.equal(await host.value("SHOW work_mem"), "7MB");
    assert.match(String(await host.value("SHOW shared_preload_libraries")), /pg_stat_statements/);
    const slots = "SELECT string_agg(slot_name, ',') FROM pg_replication_slots WHERE slot_name !~ '^pg_replica'";
    const hasSlot = async () => (await host.value(slots)) === "backup";
    await waitFor(`only the permanent slot on ${host.name}`, hasSlot, timeoutMs, pollMs);
    const { restapi } = JSON.parse(readFileSync(`${host.pgdata}.json`, "utf8"));
    const { status } = await fetch(`http://${restapi.listen}/primary`, { method: "OPTIONS" });
    assert.equal(status, host.name === successor ? 200 : 503);
  }
}
