// Debian's check_patroni and vip-manager against a cluster. vip-manager changes addresses, so all of this runs in the lab.

import assert from "node:assert/strict";
import { after } from "node:test";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { useLabCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { isolation } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { ask, names, standing } from "../../support/checks.js";
import { succeed } from "../../support/commands.js";
import { configureHttpToken } from "../../support/http-token.js";
import { checkPatroni, VipManager } from "../../support/patroni-tools.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { roles } from "../../support/slots.js";

const virtualAddress = "10.77.0.100";

const endpointOf = (cluster: DemoCluster, name: string) =>
  `http://${cluster.node(name).address}:${cluster.node(name).httpPort}`;

/** Waits until check_patroni gives this verdict, with matching output. */
async function expectVerdict(endpoint: string, verdict: "OK" | "CRITICAL", check: string, output = /^/): Promise<void> {
  const probe = async () => {
    const result = await checkPatroni(endpoint, check.split(" "));
    return (result.verdict === verdict && output.test(result.output)) || result.output;
  };
  await waitFor(`${check} to be ${verdict} at ${endpoint}`, probe, 30_000, 300);
}

function checksOn(cluster: DemoCluster) {
  return {
    ok: (node: string, check: string, output?: RegExp) => expectVerdict(endpointOf(cluster, node), "OK", check, output),
    critical: (node: string, check: string, output?: RegExp) =>
      expectVerdict(endpointOf(cluster, node), "CRITICAL", check, output),
  };
}

async function metric(cluster: DemoCluster, node: string, name: string): Promise<number> {
  const text = await (await fetch(`${endpointOf(cluster, node)}/metrics`)).text();
  return Number(new RegExp(`^patroni_${name}\\{.*\\} (.*)$`, "m").exec(text)?.[1]);
}

inLab("Patroni's tools", () => {
  const managers = new Map<string, VipManager>();
  after(() => Promise.all([...managers.values()].map((manager) => manager.stop())));
  const { network, scenario } = useLabCluster({
    failoverTimeoutMs: 3000,
    settings: { listen_addresses: "*", "pg_replica.synchronous": "quorum" },
  });
  const twoStandbys = "cluster_has_replica --critical 2: --max-lag 1MB";

  scenario("check_patroni tells the roles of a healthy cluster apart", async (cluster) => {
    const { ok, critical } = checksOn(cluster);
    const { primary, next, other } = await roles(cluster);
    await waitForQuorumSet(cluster, 1, 2);
    await ok(next, "cluster_node_count --critical 3:3 --healthy-critical 3:3");
    await ok(primary, `${twoStandbys} --sync-critical 2:2 --sync-type quorum`);
    await ok(next, "cluster_has_leader");
    await ok(next, "node_is_alive");
    for (const check of ["node_is_primary", "node_is_leader"]) {
      await ok(primary, check);
      await critical(next, check);
    }
    await critical(primary, "node_is_leader --is-standby-leader");
    await critical(primary, "node_is_replica");
    await ok(next, "node_is_replica --is-sync");
    await ok(next, "node_is_replica --max-lag 1MB");
    await critical(next, "node_is_replica --is-async");
    await succeed(cluster, primary, "config", "set", "--node", other, "pg_replica.tags=nosync", "--yes");
    await waitForQuorumSet(cluster, 1, 1);
    await ok(other, "node_is_replica --is-async");
    await critical(other, "node_is_replica --is-sync");
    await succeed(cluster, primary, "config", "unset", "--node", other, "pg_replica.tags", "--yes");
    await ok(next, "node_patroni_version --patroni-version 4.1.0");
    await critical(next, "node_patroni_version --patroni-version 3.0.2");
  });

  scenario(
    "check_patroni notices a pause, a schedule, a pending restart and a changed configuration",
    async (cluster) => {
      const { ok, critical } = checksOn(cluster);
      const { primary, next, other } = await roles(cluster);
      const run = (...args: string[]) => succeed(cluster, primary, ...args);
      await run("pause", "--yes");
      await critical(next, "cluster_is_in_maintenance");
      await run("resume", "--yes");
      await ok(next, "cluster_is_in_maintenance");

      await run("switchover", "--scheduled", new Date(Date.now() + 3_600_000).toISOString(), "--yes");
      await critical(next, "cluster_has_scheduled_action");
      await run("flush", "switchover", "--yes");
      await ok(next, "cluster_has_scheduled_action");

      await ask(cluster, next, "ALTER SYSTEM SET max_files_per_process = 900");
      await ask(cluster, next, "SELECT pg_reload_conf()");
      await critical(next, "node_is_pending_restart");
      await ok(other, "node_is_pending_restart");

      // Anonymous readers do not see this parameter's value.
      const changed = `cluster_config_has_changed --state-file ${cluster.directory}/config.state`;
      await run("config", "set", "archive_cleanup_command=true 1", "--yes");
      await ok(primary, `${changed} --save`);
      await ok(other, changed);
      await run("config", "set", "archive_cleanup_command=true 2", "--yes");
      await critical(other, changed);
    },
  );

  scenario("check_patroni does not count a standby that lags or has no source of WAL", async (cluster) => {
    const { ok, critical } = checksOn(cluster);
    const { primary, next } = await roles(cluster);
    const beganAt = Date.now() / 1000;
    await ask(cluster, next, "SELECT pg_wal_replay_pause()");
    await ask(cluster, primary, "CREATE TABLE filler AS SELECT repeat('x', 1000) FROM generate_series(1, 3000)");
    await critical(next, "node_is_replica --max-lag 1MB");
    // The other standby also lags until it has reported its new position.
    await critical(primary, twoStandbys, /unhealthy_replica=1/);
    await ask(cluster, next, "SELECT pg_wal_replay_resume()");
    await waitFor("the commit's time", async () => (await metric(cluster, next, "xlog_replayed_timestamp")) > beganAt);
    assert((await metric(cluster, next, "xlog_replayed_timestamp")) < Date.now() / 1000);
    assert.equal(await metric(cluster, primary, "xlog_replayed_timestamp"), 0);

    const unblock = await network().block([[next, primary, cluster.node(primary).port]]);
    await ask(cluster, next, "SELECT pg_terminate_backend(pid) FROM pg_stat_wal_receiver");
    await critical(primary, "cluster_has_replica --critical 2:", /unhealthy_replica=1/);
    await unblock();
    await ok(primary, twoStandbys);
  });

  scenario(
    "vip-manager and check_patroni follow a failover from an isolated primary, and one after a crash",
    async (cluster) => {
      const { ok, critical } = checksOn(cluster);
      for (const name of names(cluster)) {
        // Its default endpoint also ends with a slash.
        managers.set(name, new VipManager(network().host(name), virtualAddress, `${endpointOf(cluster, name)}/`));
      }
      const expectAddressOn = async (name: string) => {
        await waitFor(
          `the address to be on ${name} alone`,
          async () => {
            const holders = [];
            for (const [node, manager] of managers) if (await manager.hasAddress()) holders.push(node);
            return holders.join() === name || `it is on [${holders}]; ${managers.get(name)?.log.slice(-500)}`;
          },
          60_000,
          300,
        );
        const config = { ...serverConfig(cluster, cluster.node(name)), host: virtualAddress };
        await withClient(config, (client) => client.query("CREATE TABLE probe (); DROP TABLE probe"));
      };
      await waitForQuorumSet(cluster, 1, 2);
      const first = await standing(cluster);
      const others = names(cluster).filter((name) => name !== first.primary);
      await expectAddressOn(first.primary);
      await ok(first.primary, `node_tl_has_changed --timeline ${first.timeline}`);

      const heal = await network().cut(isolation(first.primary, others));
      const second = await standing(cluster, others);
      await expectAddressOn(second.primary);
      await critical(first.primary, "node_is_primary");
      await critical(first.primary, "cluster_has_leader");
      await ok(second.primary, "cluster_has_leader");
      await critical(second.primary, `node_tl_has_changed --timeline ${first.timeline}`);
      await critical(second.primary, "cluster_node_count --healthy-critical 3:", /healthy_members=2/);
      await critical(second.primary, twoStandbys, /\bhealthy_replica=1/);
      const lastSeen = (name: string) => metric(cluster, name, "dcs_last_seen");
      await waitFor(
        "the isolated node's last contact to age",
        async () => {
          const [isolated, connected] = [await lastSeen(first.primary), await lastSeen(second.primary)];
          return (isolated > 0 && connected - isolated >= 3) || `${isolated} and ${connected}`;
        },
        30_000,
        300,
      );
      await heal();
      await cluster.waitForHealthy();
      await waitForQuorumSet(cluster, 1, 2);

      cluster.node(second.primary).killPostmaster();
      const third = await standing(
        cluster,
        names(cluster).filter((name) => name !== second.primary),
      );
      await expectAddressOn(third.primary);
      await ok(third.primary, `${twoStandbys} --sync-critical 2:`);
    },
  );

  scenario(
    "check_patroni counts standbys when versions are hidden, and sends the token as a password",
    async (cluster) => {
      const { ok, critical } = checksOn(cluster);
      const { next, other } = await roles(cluster);
      await cluster.node(other).killHost();
      const token = await configureHttpToken(cluster, next);
      // A new agent knows nothing about the node that is down, not even its timeline.
      cluster.node(next).killAgent();
      await waitFor("a new agent", async () =>
        (await cluster.node(next).view()).members.some(({ name, timeline }) => name === other && timeline === null),
      );
      await ok(next, "cluster_has_replica --critical 1:1", /unhealthy_replica=1/);
      await critical(next, twoStandbys);
      await ask(cluster, next, "ALTER SYSTEM SET pg_replica.http_protect_reads = on");
      await ask(cluster, next, "SELECT pg_reload_conf()");
      await waitFor(
        "protected reads",
        async () => (await fetch(`${endpointOf(cluster, next)}/cluster`)).status === 401,
      );
      const endpoint = `${endpointOf(cluster, next).replace("//", `//monitor:${token}@`)}/`;
      await expectVerdict(endpoint, "OK", "cluster_has_replica --critical 1:1");
      const { output } = await checkPatroni(endpointOf(cluster, other), ["node_is_alive"]);
      assert.match(output, /UNKNOWN - Connection failed/);
    },
  );
});
