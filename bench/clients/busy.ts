/**
 * The part `busy`: the switchover gap that one reconnecting client sees, first on an idle server and then on a saturated one.
 * The pgbench clients connect directly, so they end with the old primary.
 */

import assert from "node:assert/strict";
import { ClusterWriter, prepareTable } from "../../src/cli/demo/cluster-writer.js";
import { gapMs } from "../../test/clients/fleet.js";
import { Pgbench } from "../../test/clients/pgbench.js";
import { createCluster } from "../../test/harness/cluster.js";
import { waitFor } from "../../test/harness/wait.js";
import { BarePair } from "../failover/bare-pair.js";
import { fastestTimes, PatroniCluster } from "../failover/patroni-cluster.js";
import { ReplicaSubject, type Servers, type SubjectNode } from "../failover/subject.js";
import { inDirectory, note, unlessStopped } from "../lib/run.js";
import { summarize } from "../lib/statistics.js";
import { leaseMs, type Options } from "./options.js";
import type { Gaps } from "./result.js";

interface Managed {
  readonly servers: Servers;
  start(): Promise<void>;
  steady(): Promise<Pick<SubjectNode, "name" | "switchOver">>;
  stop(): Promise<void>;
}

type Manager = Options["managers"][number];

const loadSeconds = 5;

async function create(manager: Manager, directory: string, { bindir, clients }: Options): Promise<Managed> {
  const settings = { shared_buffers: "1GB", max_wal_size: "4GB", max_connections: `${clients + 50}`, fsync: "on" };
  const common = { directory, bindir, settings };
  if (manager === "patroni") return PatroniCluster.prepare({ ...common, times: fastestTimes });
  if (manager === "pg_replica") {
    const cluster = await createCluster({ ...common, failoverTimeoutMs: leaseMs });
    const subject = new ReplicaSubject(cluster);
    return {
      get servers() {
        return subject.servers;
      },
      start: () => cluster.start(),
      steady: () => subject.steady(),
      stop: () => cluster.stop(),
    };
  }
  const pair = await BarePair.prepare({ ...common, hosts: 2, acknowledgements: 0 });
  let hasSwitched = false;
  const switchOver = () => {
    hasSwitched = true;
    return pair.shutDownAndPromote();
  };
  return {
    servers: pair.servers.map((server) => ({ name: server.name, config: pair.config(server) })),
    start: () => pair.start(),
    stop: () => pair.stop(),
    steady: async () => {
      await (hasSwitched ? pair.swap() : pair.waitForStreaming());
      hasSwitched = false;
      return { name: pair.primary.name, switchOver };
    },
  };
}

export function measureProfiles(manager: Manager, options: Options): Promise<Gaps[string]> {
  return inDirectory(options.keep, async (directory) => {
    const cluster = await create(manager, directory, options);
    return unlessStopped(runRounds(manager, cluster, options)).finally(() => cluster.stop());
  });
}

async function runRounds(manager: Manager, cluster: Managed, options: Options): Promise<Gaps[string]> {
  const { bindir, clients, rounds, scale } = options;
  await cluster.start();
  const { servers } = cluster;
  const configOf = ({ name }: { readonly name: string }) =>
    servers.find((one) => one.name === name)?.config ?? assert.fail(`unknown server ${name}`);
  const probe = new ClusterWriter({ servers, table: "probe", pauseMs: 5, retryMs: 20, attemptTimeoutMs: 30_000 });
  const waitForProbe = (what: string, isMet: () => boolean) =>
    waitFor(what, () => isMet() || probe.describe(), 60_000, 20);
  const measure = async (profile: "idle" | "busy") => {
    const gaps: number[] = [];
    while (gaps.length < rounds) {
      const primary = await cluster.steady();
      const load = profile === "busy" ? Pgbench.start(bindir, configOf(primary), clients) : null;
      await load?.commitsFor(loadSeconds);
      probe.acknowledged.length = 0;
      probe.start();
      await waitForProbe("the first commits", () => probe.acknowledged.length > 5);
      await primary.switchOver();
      await waitForProbe("a commit on the new primary", () => gapMs(probe.acknowledged) !== null);
      await probe.stop();
      const ended = await load?.stop();
      if (ended?.transactions === 0) throw new Error(`pgbench did not run: ${ended.errors[0]}`);
      gaps.push(Math.round(gapMs(probe.acknowledged) ?? Number.NaN));
      note(`${manager}, ${profile}: ${gaps.at(-1)} ms`);
    }
    return summarize(gaps);
  };
  await prepareTable(configOf(await cluster.steady()), "probe");
  const idle = await measure("idle");
  await Pgbench.initialize(bindir, configOf(await cluster.steady()), scale);
  return { idle, busy: await measure("busy") };
}
