// What happens to a node, and what heals it again. Every fault ends by itself; nobody helps a node come back, except
// that the operator makes a node anew whose disk is empty.

import "../support/features.js";
import { readdirSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { Random } from "../../simulation/engine/random.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { describeError } from "../../src/control/errors.js";
import { activeOperation } from "../../src/control/operations/progress.js";
import { writeNodeConfiguration } from "../../src/postgres/config/settings.js";
import { waitFor } from "../harness/wait.js";
import type { Quality } from "../lab/bad-links.js";
import { deafness, isolation, muteness, split, type Way } from "../lab/cuts.js";
import { outside } from "../lab/network.js";
import { siteOf } from "../lab/sites.js";
import { ask, names } from "../support/checks.js";
import { pgReplica } from "../support/commands.js";
import { freeze, freezeHost } from "../support/freeze.js";
import type { Mode } from "./mode.js";
import type { FaultName, Plan } from "./plan.js";
import { diskOf, failPower } from "./power.js";
import type { Lab, Stage } from "./stage.js";
import { loseWal } from "./wal-loss/round.js";

/** Until an operator's command has been taken by somebody. */
const operatorMs = 120_000;
const maxClockJumpS = 7200;
/** Of packets, one way. */
const worstLoss = 0.4;
const worstDelayMs = 400;
const slowestFlushMs = 1500;
const slowestRequestMs = 200;

interface Hit {
  readonly node: DemoNode;
  /** The data directory, and that of the tablespace if there is one. */
  readonly directories: readonly string[];
  /** The other data nodes. */
  readonly others: readonly string[];
  /** The same and the witness. */
  readonly peers: readonly string[];
  readonly stage: Stage;
  readonly lastsMs: number;
  readonly cluster: DemoCluster;
  readonly mode: Mode;
  readonly random: Random;
  /** @throws Error outside of the lab */
  readonly lab: () => Lab;
}

type Fault = (hit: Hit) => Promise<void>;

const faults: Record<FaultName, Fault> = {
  hostDies: async ({ node, lastsMs }) => {
    await node.killHost();
    await delay(lastsMs);
    node.startHost();
  },
  powerFails: ({ node, lastsMs, lab }) => failPower(lab(), node, lastsMs),
  siteDies: async (hit) => {
    const nodes = hit.cluster.nodes.filter(({ name }) => siteOf(name) === siteOf(hit.node.name));
    await Promise.all(nodes.map((node) => faults.hostDies({ ...hit, node })));
  },
  siteCut: (hit) => {
    const remote = hit.others.filter((name) => siteOf(name) !== siteOf(hit.node.name));
    return cutFor(
      hit,
      split(
        names(hit.cluster).filter((name) => !remote.includes(name)),
        remote,
      ),
    );
  },
  hostFreezes: async ({ node, lastsMs }) => {
    const thaw = freezeHost(node);
    await delay(lastsMs);
    thaw();
  },
  serverDies: async ({ node }) => {
    if (node.postmasterPid() !== null) node.killPostmaster();
  },
  serverFreezes: ({ node, lastsMs }) => frozen(node.postmasterPid(), lastsMs),
  agentDies: async ({ node }) => {
    if (node.agentPid() !== null) node.killAgent();
  },
  agentFreezes: ({ node, lastsMs }) => frozen(node.agentPid(), lastsMs),
  streamFreezes: async ({ node, lastsMs, cluster }) => {
    const rows = await ask<{ pid: number }>(cluster, node.name, "SELECT pid FROM pg_stat_wal_receiver").catch(() => []);
    await Promise.all(rows.map(({ pid }) => frozen(pid, lastsMs)));
  },
  switchover: async ({ node, cluster }) => {
    // Refused while another one is under way, or when nobody can take over.
    await ask(cluster, node.name, "SELECT pg_replica.failover()").catch(() => undefined);
  },
  rollingRestart: async ({ node, cluster }) => {
    // Another fault may refuse it, fail it or cut the command off from its agent, but it has to end.
    await pgReplica(cluster, node.name, "restart", "--rolling", "--yes", "--timeout", "30");
    const hasEnded = async () => {
      const views = await Promise.all(cluster.nodes.map((one) => one.view()));
      return views.every((view) => activeOperation(view) === undefined);
    };
    await waitFor("the rolling restart to end", hasEnded, operatorMs);
  },
  failoverPaused: async ({ node, lastsMs, cluster }) => {
    await ask(cluster, node.name, "SELECT pg_replica.pause()").catch(() => undefined);
    await delay(lastsMs);
    await anywhere(names(cluster), "automatic failover to be resumed", (name) =>
      ask(cluster, name, "SELECT pg_replica.resume()"),
    );
  },
  modeChanges: async ({ lastsMs, mode }) => {
    await mode.change(mode.usual === "quorum" ? "async" : "quorum");
    await delay(lastsMs);
    await mode.change(mode.usual);
  },
  memberLeaves: async ({ node, others, lastsMs, cluster }) => {
    const removed = await remove(cluster, node, others);
    await delay(lastsMs);
    if (removed) await addAgain(cluster, node, others);
  },
  diskWiped: async ({ node, others, lastsMs, cluster, directories }) => {
    await node.killHost();
    const entries = directories.flatMap((directory) => readdirSync(directory).map((entry) => join(directory, entry)));
    for (const entry of entries) await rm(entry, { recursive: true, force: true });
    await delay(lastsMs);
    await rejoin(cluster, node, others);
  },
  walLost: ({ stage, node, random }) => loseWal(stage, node, random),
  witnessDies: async ({ stage: { witness }, lastsMs }) => {
    if (witness === null) throw new Error("witnessDies needs --witness");
    await witness.killHost();
    await delay(lastsMs);
    witness.startHost();
  },
  partition: (hit) => cutFor(hit, isolation(hit.node.name, hit.peers)),
  offline: (hit) => cutFor(hit, isolation(hit.node.name, [...hit.peers, outside])),
  mute: (hit) => cutFor(hit, muteness(hit.node.name, hit.peers)),
  deaf: (hit) => cutFor(hit, deafness(hit.node.name, hit.peers)),
  bridge: (hit) => cutFor(hit, split(...sides(hit.random, hit.peers))),
  split: (hit) => cutFor(hit, split(...sides(hit.random, [hit.node.name, ...hit.peers]))),
  flap: async (hit) => {
    const untilMs = performance.now() + hit.lastsMs;
    while (performance.now() < untilMs) {
      await cutFor({ ...hit, lastsMs: hit.random.between(50, 1500) }, isolation(hit.node.name, hit.peers));
      await delay(hit.random.between(50, 800));
    }
  },
  lossyNetwork: (hit) => worsenFor(hit, { loss: hit.random.between(0.05, worstLoss), delayMs: 0 }),
  slowNetwork: (hit) => worsenFor(hit, { loss: 0, delayMs: hit.random.between(10, worstDelayMs) }),
  fullDisk: async ({ node, lastsMs, lab }) => {
    const disk = lab().disks.get(node.name);
    if (disk === undefined) throw new Error(`node ${node.name} has no disk of its own to fill`);
    disk.fill();
    await delay(lastsMs);
    disk.free();
  },
  slowDisk: async ({ node, lastsMs, random, lab }) => {
    const disk = lab().slowDisks.get(node.name);
    if (disk === undefined) throw new Error(`the disk of node ${node.name} can not be slowed down`);
    const recover = disk.slow(random.between(20, slowestFlushMs));
    await delay(lastsMs);
    recover();
  },
  crawlingDisk: async ({ node, lastsMs, random, lab }) => {
    diskOf(lab(), node).device.slow(random.between(10, slowestRequestMs), lastsMs);
    await delay(lastsMs);
  },
  hungDisk: async ({ node, lastsMs, lab }) => {
    diskOf(lab(), node).device.hang(lastsMs);
    await delay(lastsMs);
  },
  clockJumps: async ({ node, lastsMs, random, lab }) => {
    const clocks = lab().clocks.get(node.name);
    if (clocks === undefined) throw new Error(`node ${node.name} has no clocks of its own`);
    const seconds = random.integer(1, maxClockJumpS) * (random.chance(0.5) ? 1 : -1);
    clocks.move(seconds, "realtime");
    await delay(lastsMs);
    clocks.move(-seconds, "realtime");
  },
};

/** Resolves when all of it is over. */
export async function inflict(stage: Stage, plans: readonly Plan[]): Promise<void> {
  await Promise.all(
    plans.map(async ({ fault, node, startsAfterMs, lastsMs, seed }) => {
      await delay(startsAfterMs);
      await faults[fault]({
        node: stage.cluster.node(node),
        directories: [stage.cluster.node(node).pgdata, stage.lab?.tablespace?.directoryOf(node) ?? []].flat(),
        others: names(stage.cluster).filter((name) => name !== node),
        peers: stage.hosts.map(({ name }) => name).filter((name) => name !== node),
        stage,
        lastsMs,
        cluster: stage.cluster,
        mode: stage.mode,
        random: new Random(seed, 0),
        lab: () => {
          if (stage.lab === null) throw new Error(`${fault} needs network namespaces`);
          return stage.lab;
        },
      });
    }),
  );
}

async function frozen(pid: number | null, lastsMs: number): Promise<void> {
  if (pid === null) return;
  const thaw = freeze(pid);
  await delay(lastsMs);
  thaw();
}

async function cutFor({ lab, lastsMs }: Hit, ways: readonly Way[]): Promise<void> {
  const heal = await lab().network.cut(ways);
  await delay(lastsMs);
  await heal();
}

/** Between the node and everybody else, clients too. */
async function worsenFor({ node, peers, lab, lastsMs }: Hit, quality: Quality): Promise<void> {
  const heal = await lab().network.worsen(isolation(node.name, [...peers, outside]), quality);
  await delay(lastsMs);
  await heal();
}

/** Nobody is on both, and neither is empty. */
function sides(random: Random, nodes: readonly string[]): [string[], string[]] {
  const rest = [...nodes];
  const size = random.integer(1, nodes.length - 1);
  const left = Array.from({ length: size }, () => rest.splice(random.integer(0, rest.length - 1), 1)[0] as string);
  return [left, rest];
}

/** As an operator replaces a node: refused while the others take it for alive, and it may fail while they have troubles. */
function rejoin(cluster: DemoCluster, node: DemoNode, others: readonly string[]): Promise<void> {
  return anywhere(others, `the wiped node ${node.name} to be made anew`, (from) => cluster.join(node.name, from));
}

/** @returns false when it was refused and nothing has happened; otherwise it has left, or may leave yet */
async function remove(cluster: DemoCluster, node: DemoNode, others: readonly string[]): Promise<boolean> {
  const [asked = ""] = others;
  return ask(cluster, asked, `SELECT pg_replica.remove_node('${node.name}')`).then(
    () => true,
    (error: unknown) => !/is the primary|would leave no majority/.test(describeError(error)),
  );
}

/** As a new member: without its old state, and without peers that it could ask by itself. */
async function addAgain(cluster: DemoCluster, node: DemoNode, others: readonly string[]): Promise<void> {
  await node.killHost();
  await rm(join(node.pgdata, "pg_replica"), { recursive: true });
  writeNodeConfiguration(node.pgdata, { "pg_replica.peers": `${node.name}=${node.address}:${node.raftPort}` });
  node.startHost();
  await anywhere(others, `the removed node ${node.name} to be added again`, async (name) => {
    const sql = `SELECT pg_replica.add_node('${cluster.nodeConnectionString(node.name)}')`;
    await ask(cluster, name, sql).catch((error: unknown) => {
      // An earlier attempt whose answer was lost.
      if (!/is already node \S+ of this cluster/.test(describeError(error))) throw error;
    });
  });
}

/** Asks one node after the other until one has done it. */
async function anywhere(
  nodes: readonly string[],
  what: string,
  act: (node: string) => Promise<unknown>,
): Promise<void> {
  let attempt = 0;
  await waitFor(
    what,
    async () => {
      await act(nodes[attempt++ % nodes.length] as string);
      return true;
    },
    operatorMs,
  );
}
