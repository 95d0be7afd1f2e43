// The virtual IP hook, installed with the manual's commands. It changes addresses through the real sudo, so all of this runs in the lab.
import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { useLabCluster, watchLog } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { isolation } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { ask, names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { crashWhenReplicated } from "../../support/crash.js";

const address = "10.77.0.100";

/** The section's blocks of commands, with the lab's address. */
function manualCommands(): string[] {
  const [, section = ""] = readFileSync("docs/reference/hooks.md", "utf8").split("## Virtual IP address\n");
  return [...section.replaceAll("10.0.0.100", address).matchAll(/^```sh\n(.*?)^```/gms)].map(([, block = ""]) => block);
}

function declare(): void {
  const { network, scenario } = useLabCluster({ failoverTimeoutMs: 3000, settings: { listen_addresses: "*" } });

  function commandOn(name: string, command: readonly string[]): [program: string, args: string[]] {
    const [program = "", ...args] = [...(network().host(name).enter?.(null) ?? assert.fail()), ...command];
    return [program, args];
  }

  const on = (name: string, ...command: string[]) => spawnSync(...commandOn(name, command), { encoding: "utf8" });

  const holders = (cluster: DemoCluster) =>
    names(cluster)
      .filter((name) => on(name, "ip", "-o", "address", "show", "to", address).stdout !== "")
      .join();

  /** Does what a network manager does to an address that it did not configure. */
  const removeAddress = (name: string) =>
    assert.equal(on(name, "ip", "address", "del", `${address}/24`, "dev", "eth0").stderr, "");

  async function expectHolder(cluster: DemoCluster, name: string): Promise<void> {
    const isThere = () => holders(cluster) === name || `it is on [${holders(cluster)}]`;
    await waitFor(`the address to be on [${name}]`, isThere, 60_000, 200);
    if (name === "") return;
    const config = { ...serverConfig(cluster, cluster.node(name)), host: address };
    const write = () => withClient(config, (client) => client.query("CREATE TABLE probe (); DROP TABLE probe"));
    await waitFor("a write at the address", () => write().then(() => true), 60_000, 200);
  }

  /** Waits until the hook has ended, which takes long enough for the agent to see the address. */
  async function waitForHook(name: string): Promise<void> {
    const commandOf = (pid: number) => readFileSync(`/proc/${pid}/cmdline`, "utf8");
    const isHook = (pid: number) => commandOf(pid).includes("sbin/vip");
    await waitFor("the hook to end", () => !network().processes(name).some(isHook), 60_000, 200);
  }

  scenario("the manual's commands give the address to the primary", async (cluster) => {
    const [install = "", set = ""] = manualCommands();
    // The lab has its own mounts.
    const hide = "for path in /etc/sudoers.d /usr/local/sbin; do mount -t tmpfs -o mode=755 none $path; done";
    execFileSync("sh", ["-ec", `${hide}\n${install}`], { cwd: "packaging/hooks" });
    const { primary } = await standing(cluster);
    const [, setting = ""] = /^pg_replica config set (\S+='.*')$/m.exec(set) ?? assert.fail(set);
    const changed = await pgReplica(cluster, primary, "config", "set", setting.replaceAll("'", ""), "--yes");
    assert.equal(changed.code, 0, changed.err);
    const [next = ""] = names(cluster).filter((name) => name !== primary);
    const isSet = async () =>
      (await ask(cluster, next, "SELECT WHERE current_setting('pg_replica.on_role_change') <> ''")).length > 0;
    await waitFor("the setting to arrive", isSet);
    const switched = await pgReplica(cluster, next, "switchover", "--candidate", next, "--yes");
    assert.equal(switched.code, 0, switched.err);
    await expectHolder(cluster, next);
  });

  scenario("the manual's rule for sudo allows neither ip nor another address", async (cluster) => {
    const { primary } = await standing(cluster);
    for (const command of ["ip address show", "/usr/local/sbin/vip 10.77.0.101/24 eth0 primary"]) {
      const { stderr } = on(primary, "runuser", "-u", "postgres", "--", "sudo", "-n", ...command.split(" "));
      assert.match(stderr, /a password is required/);
    }
  });

  scenario("an address that is removed from the primary returns, each time", async (cluster) => {
    const { primary } = await standing(cluster);
    for (let round = 0; round < 3; round++) {
      await waitForHook(primary);
      removeAddress(primary);
      await expectHolder(cluster, primary);
    }
  });

  scenario("a client that awaits an answer sees its session end after the address is given up", async (cluster) => {
    const { primary } = await standing(cluster);
    // The agent would restore its own address.
    const host = "10.77.0.102";
    const hook = `/usr/local/sbin/vip ${host}/24 eth0`;
    const shown = () => on(primary, "ip", "-o", "address", "show", "to", host).stdout;
    assert.equal(on(primary, "sh", "-ec", `${hook} primary; ${hook} fenced; ${hook} primary`).stderr, "");
    assert.match(shown(), /valid_lft forever/);
    await withClient({ ...serverConfig(cluster, cluster.node(primary)), host }, async (client) => {
      const [{ pid }] = (await client.query("SELECT pg_backend_pid() AS pid")).rows;
      const ended = assert.rejects(client.query("SELECT pg_sleep(600)"), { code: "57P01" });
      const isWaiting = `SELECT FROM pg_stat_activity WHERE pid = ${pid} AND wait_event = 'PgSleep'`;
      await waitFor("the statement to begin", async () => (await ask(cluster, primary, isWaiting)).length > 0);
      const giveUp = `${hook} fenced; kill ${pid}; ${hook} standby; ip route show table local`;
      const { status, stdout } = on(primary, "sh", "-ec", giveUp);
      assert.deepEqual([status, stdout.includes(`local ${host} `)], [0, false]);
      await ended;
    });
    await waitFor("the address to expire", () => shown() === "", 60_000, 200);
  });

  scenario("the first address of a subnet goes at once, and the host keeps its own", async (cluster) => {
    const { primary } = await standing(cluster);
    const hook = "/usr/local/sbin/vip 10.78.0.100/24 eth0";
    const script = `for device in all eth0; do echo 0 >/proc/sys/net/ipv4/conf/$device/promote_secondaries; done
      ${hook} primary; ip address add 10.78.0.1/24 dev eth0; ${hook} fenced; ip -o address show to 10.78.0.0/24`;
    const { stdout, stderr } = on(primary, "sh", "-ec", script);
    assert.deepEqual([stdout.match(/(?<=inet )[\d.]+/g), stderr], [["10.78.0.1"], ""]);
  });

  scenario("an address without a prefix is given up too", async (cluster) => {
    const { primary } = await standing(cluster);
    const host = "10.77.0.103";
    const shown = () => on(primary, "ip", "-o", "address", "show", "to", host).stdout;
    assert.equal(on(primary, "/usr/local/sbin/vip", host, "eth0", "primary").stderr, "");
    assert.notEqual(shown(), "");
    assert.equal(on(primary, "/usr/local/sbin/vip", host, "eth0", "standby").stderr, "");
    await waitFor("the address to expire", () => shown() === "", 60_000, 200);
  });

  scenario("a hung arping does not hold the hook, and no announcement follows a demotion", async (cluster) => {
    const { primary } = await standing(cluster);
    const hook = "/usr/local/sbin/vip 10.77.0.104/24 eth0";
    const mocks = mkdtempSync(join(cluster.directory, "mocks-"));
    const mock = `#!/bin/sh\necho called >>${mocks}/calls; ${hook} fenced; exec sleep 600\n`;
    writeFileSync(join(mocks, "arping"), mock, { mode: 0o755 });
    assert.equal(on(primary, "sh", "-ec", `PATH=${mocks}:$PATH timeout 60 ${hook} primary`).status, 0);
    await waitForHook(primary);
    assert.equal(readFileSync(join(mocks, "calls"), "utf8"), "called\n");
  });

  scenario("an address that a late call adds to a former primary is removed again", async (cluster) => {
    const { primary } = await standing(cluster);
    const [next = ""] = names(cluster).filter((name) => name !== primary);
    const switched = await pgReplica(cluster, next, "switchover", "--candidate", next, "--yes");
    assert.equal(switched.code, 0, switched.err);
    await cluster.waitForHealthy();
    await expectHolder(cluster, next);
    // A late call adds an address that the new agent has not seen. Its reaction to another one shows that it has looked.
    const newLog = await watchLog(cluster, primary);
    assert.equal(on(primary, "ip", "address", "add", "10.77.0.101/24", "dev", "eth0").stderr, "");
    await waitFor("the agent to read the addresses", async () => (await newLog()).includes("has gained 10.77.0.101"));
    // A slow call of the former agent ends like this.
    assert.equal(on(primary, "/usr/local/sbin/vip", `${address}/24`, "eth0", "primary").status, 0);
    await waitFor("the address to be removed", () => holders(cluster) === next, 60_000, 200);
    on(next, "/usr/local/sbin/vip", `${address}/24`, "eth0", "primary");
    await expectHolder(cluster, next);
  });

  scenario("the address follows a crash, and a primary that stays down gives it up", async (cluster) => {
    const others = (name: string) => names(cluster).filter((other) => other !== name);
    const { primary } = await standing(cluster);
    await crashWhenReplicated(cluster, primary);
    const second = await cluster.waitForPrimary(others(primary));
    await expectHolder(cluster, second.name);
    await cluster.waitForHealthy();
    await second.stopHost();
    await expectHolder(cluster, (await cluster.waitForPrimary(others(second.name))).name);
    second.startHost();
  });

  scenario("a primary that has lost its majority gives the address up until the majority returns", async (cluster) => {
    const { primary } = await standing(cluster);
    const others = cluster.nodes.filter(({ name }) => name !== primary);
    for (const node of others) node.pauseAgent();
    try {
      await expectHolder(cluster, "");
    } finally {
      for (const node of others) node.resumeAgent();
    }
    await cluster.waitForHealthy();
    await expectHolder(cluster, (await standing(cluster)).primary);
  });

  scenario("the address does not return to a primary that was replaced while its agent was frozen", async (cluster) => {
    const { primary } = await standing(cluster);
    const former = cluster.node(primary);
    const others = names(cluster).filter((name) => name !== primary);
    await waitForHook(primary);
    former.pauseAgent();
    const heal = await network().cut(isolation(primary, others));
    removeAddress(primary);
    const next = await cluster.waitForPrimary(others);
    await expectHolder(cluster, next.name);
    // The kernel reports even an address that is there only for a moment.
    const monitor = spawn(...commandOn(primary, ["ip", "-4", "monitor", "address"]));
    let changes = "";
    monitor.stdout.on("data", (data: Buffer) => {
      changes += data.toString();
    });
    try {
      former.resumeAgent();
      await heal();
      await cluster.waitForHealthy();
      await expectHolder(cluster, next.name);
      on(primary, "ip", "address", "add", "127.0.0.2/8", "dev", "lo");
      await waitFor("the monitor to report a later change", () => changes.includes("127.0.0.2"));
    } finally {
      monitor.kill();
    }
    assert.deepEqual(changes.match(/(?<=inet )[\d.]+/g), ["127.0.0.2"]);
  });
}

if (process.getuid?.() === 0) inLab("the virtual IP hook", declare);
else test("the virtual IP hook", { skip: "needs root to install a rule for sudo" });
