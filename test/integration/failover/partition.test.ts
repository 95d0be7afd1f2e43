// Network partitions between running nodes, with a client on every host and one outside. Uses network namespaces.
// @common
// @long
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { join } from "node:path";
import { sampleSocket } from "../../../src/postgres/os/tcp-socket.js";
import { failoverTimeoutMs, useLabCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { deafness, isolation, muteness, split, type Way } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import type { Network } from "../../lab/network.js";
import { ask, expectOnePromotion, names, settle, standing } from "../../support/checks.js";
import type { Load } from "../../support/load.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { configure } from "../../support/settings.js";

inLab("partitions between running nodes", () => {
  const { network, scenario, underLoad } = useLabCluster({ settings: { "pg_replica.synchronous": "quorum" } });
  const cutOff: Array<readonly [string, (node: string, others: readonly string[]) => Way[]]> = [
    ["cut off from its peers", isolation],
    ["that cannot send to its peers", muteness],
    ["that cannot receive from its peers", deafness],
  ];
  for (const [how, ways] of cutOff) {
    underLoad(`a primary ${how} stops acknowledging before another one opens`, async (cluster, load) => {
      await waitForQuorumSet(cluster, 1, 2);
      const before = await standing(cluster);
      const others = names(cluster).filter((name) => name !== before.primary);
      const cutMs = performance.now();
      const heal = await network().cut(ways(before.primary, others));
      // The client reaches both sides, and so do the sessions on the hosts.
      await load.waitForNewPrimary(before, 20);
      const after = await standing(cluster, others);
      expectOnePromotion(before, after);
      await load.waitForRefusal(before.primary, cutMs);
      const [lease] = await ask(cluster, before.primary, "SELECT fenced, remaining_ms FROM pg_replica.lease()");
      assert.deepEqual(lease, { fenced: true, remaining_ms: "0" });
      await heal();
      await settle(load, "none");
      assert.deepEqual(await standing(cluster), after, "the return of the old primary changes nothing");
    });
  }

  underLoad("a partition between the primary and one standby causes no failover", async (cluster, load) => {
    const before = await standing(cluster);
    const [standby] = names(cluster).filter((name) => name !== before.primary);
    assert(standby !== undefined);
    await throughout(load, network(), split([before.primary], [standby]));
    assert.deepEqual(await standing(cluster), before);
    await settle(load, "none");
    assert.deepEqual(await standing(cluster), before, "its return changes nothing");
  });

  underLoad("a replication connection that stays dead after an outage is replaced", async (cluster, load) => {
    const { primary } = await standing(cluster);
    const standby = names(cluster).find((name) => name !== primary)!;
    const logs = { primary: await watchLog(cluster, primary), standby: await watchLog(cluster, standby) };
    const { address } = network().host(standby);
    const senders = `SELECT client_port FROM pg_stat_replication WHERE client_addr = '${address}' AND state = 'streaming'`;
    const senderPort = async () => (await ask(cluster, primary, senders))[0]?.client_port;
    const oldPort = await senderPort();
    const [receiver] = await ask(cluster, standby, "SELECT pid FROM pg_stat_wal_receiver");
    const heal = await network().cut(split([primary], [standby]));
    const unblock = await network().block([[primary, standby, Number(oldPort)]]);
    await waitFor("the standby's kernel to notice", async () => {
      const socket = await sampleSocket(Number(receiver?.pid));
      return socket !== null && (socket.probes >= 2 || socket.retransmits >= 3);
    });
    await heal();
    await waitFor("a new connection", async () => ((await senderPort()) ?? oldPort) !== oldPort);
    await waitForText(logs.standby, /after a network outage; restarting the WAL receiver/);
    assert.doesNotMatch(await logs.primary(), /replication timeout/);
    await unblock();
    await settle(load, "none");
  });

  underLoad("a standby with intermittent connectivity causes no failover", async (cluster, load) => {
    const before = await standing(cluster);
    const [standby, other] = names(cluster).filter((name) => name !== before.primary);
    assert(standby !== undefined && other !== undefined);
    for (const ways of [isolation, deafness, muteness]) {
      await throughout(load, network(), ways(standby, [before.primary, other]));
    }
    await settle(load, "none");
    assert.deepEqual(await standing(cluster), before);
  });

  scenario("a lost host's sessions lose their locks, but a client that stops reading does not", async (cluster) => {
    const { primary } = await standing(cluster);
    const lost = names(cluster).find((name) => name !== primary)!;
    const limit = `SELECT current_setting('tcp_keepalives_idle')::int
      + current_setting('tcp_keepalives_interval')::int * current_setting('tcp_keepalives_count')::int AS seconds`;
    assert.deepEqual(await ask(cluster, primary, limit), [{ seconds: 45 }]);
    for (const [change, seconds] of [
      ["SET tcp_keepalives_idle = 100", 130],
      ["RESET tcp_keepalives_idle", 45],
    ] as const) {
      await ask(cluster, primary, `ALTER SYSTEM ${change}`);
      await ask(cluster, primary, "SELECT pg_reload_conf()");
      await waitFor(
        `a limit of ${seconds} s`,
        async () => (await ask(cluster, primary, limit))[0]?.seconds === seconds,
      );
    }
    await configure(cluster, [primary], { tcp_keepalives_idle: "1", tcp_keepalives_interval: "1" });
    assert.equal((await ask(cluster, primary, limit))[0]?.seconds, 7);

    const { address, port } = cluster.node(primary);
    const psql = [join(cluster.bindir, "psql"), "-Xq", `postgresql://${cluster.user}@${address}:${port}/postgres`];
    const start = (prefix: readonly string[], lock: number, input: string) => {
      const [program, ...args] = [...prefix, ...psql];
      const env = { ...process.env, PGPASSWORD: cluster.password };
      const child = spawn(program!, args, { env, stdio: ["pipe", "pipe", "ignore"] });
      child.stdin.write(`SELECT pg_advisory_lock(${lock}); ${input}\n`);
      return child;
    };
    const onLostHost = network().host(lost).enter!(null);
    const clients = [
      start([], 1, "COPY (SELECT repeat('x', 1000) FROM generate_series(1, 100000)) TO STDOUT;"),
      start(onLostHost, 2, ""),
      // Linux sends no keepalives to this one, because it always has a notice to acknowledge.
      start(onLostHost, 3, "DO $$ BEGIN LOOP RAISE NOTICE 'busy'; PERFORM pg_sleep(1); END LOOP; END $$;"),
    ];
    const locks =
      "SELECT string_agg(objid::text, ' ' ORDER BY objid) AS held FROM pg_locks WHERE locktype = 'advisory'";
    const held = async () => (await ask(cluster, primary, locks))[0]?.held;
    try {
      await waitFor("the locks", async () => (await held()) === "1 2 3");
      const heal = await network().cut(isolation(lost, [primary]));
      await waitFor("only the reader's lock to remain", async () => (await held()) === "1", 60_000);
      await heal();
    } finally {
      for (const client of clients) client.kill();
    }
  });

  underLoad("an asynchronous primary that can only dial out is replaced without loss", async (cluster, load) => {
    const settings = { "pg_replica.synchronous": "async", "pg_replica.unresponsive_timeout": "5s" };
    await configure(cluster, names(cluster), settings);
    const before = await standing(cluster);
    const list = "SELECT 1 WHERE current_setting('synchronous_standby_names') = ''";
    await waitFor("asynchronous mode", async () => (await ask(cluster, before.primary, list)).length > 0, 30_000);
    const { port, raftPort } = cluster.node(before.primary);
    const others = names(cluster).filter((name) => name !== before.primary);
    const lift = await network().block(
      others.flatMap((name) => [port, raftPort].map((one) => [name, before.primary, one] as const)),
    );
    await load.waitForNewPrimary(before, 20);
    expectOnePromotion(before, await standing(cluster, others));
    await lift();
    await settle(load, "none");
  });
});

/** The client's statements of a lease time and more, while the cut lasts, are acknowledged. */
async function throughout(load: Load, network: Network, ways: readonly Way[]): Promise<void> {
  const heal = await network.cut(ways);
  const cutMs = performance.now();
  const untilMs = cutMs + 1.5 * failoverTimeoutMs;
  await load.waitForClient(untilMs);
  await heal();
}
