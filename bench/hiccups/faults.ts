/** The faults of `bench/hiccups.sh`: disturbances, which must cost only time, and failures, which need a new primary. */
import { setTimeout as sleep } from "node:timers/promises";
import { isolation, type Way } from "../../test/lab/cuts.js";
import { type Network, outside } from "../../test/lab/network.js";
import { freeze, freezeAll } from "../../test/support/freeze.js";
import type { Node } from "../lib/trio.js";

export interface Scene {
  readonly network: Network;
  readonly primary: Node;
  /** The hosts of the standbys. Patroni's etcd is among them, because a majority of its members would run there. */
  readonly others: readonly string[];
}

type Undo = () => unknown;
type Begin = (scene: Scene) => Undo | Promise<Undo>;

export interface Disturbance {
  readonly name: string;
  readonly title: string;
  readonly hasNodeDown?: boolean;
  /** Resolves at the end of the disturbance, with a function that repairs any lasting damage after the round. */
  readonly run: (scene: Scene) => Promise<Undo | null>;
}

export interface Failure {
  readonly name: string;
  readonly title: string;
  /** A silent host sends no resets. */
  readonly isSilent: boolean;
  /** Sets `pg_replica.failover_delay` to 0. Patroni has no such round. */
  readonly hasNoDelay?: boolean;
  readonly limitMs: number;
}

const longestMs = 5000;
/** TCP has just retransmitted in vain by then, and does not try again for about 3 s. */
const worstBackoffMs = 3500;

const primary = (scene: Scene) => [scene.primary.name];
const standbys = (scene: Scene) => scene.others;
const all = (scene: Scene) => [scene.primary.name, ...scene.others];

const aroundPrimary = (scene: Scene) => isolation(scene.primary.name, scene.others);
const withClients = (scene: Scene) => isolation(scene.primary.name, [...scene.others, outside]);
const betweenAll = (scene: Scene) => all(scene).flatMap((host, at, hosts) => isolation(host, hosts.slice(at)));

function pause(hosts: (scene: Scene) => readonly string[]): Begin {
  return (scene) => freezeAll(() => hosts(scene).flatMap((host) => scene.network.processes(host)));
}

function cut(ways: (scene: Scene) => readonly Way[]): Begin {
  return (scene) => scene.network.cut(ways(scene));
}

const losePackets: Begin = (scene) => scene.network.worsen(betweenAll(scene), { loss: 0.3, delayMs: 0 });
const stallAgent: Begin = (scene) => freeze(scene.primary.agentPid());

function lasting(ms: number, name: string, what: string, begin: Begin): Disturbance {
  const run = async (scene: Scene) => {
    const undo = await begin(scene);
    await sleep(ms);
    await undo();
    return null;
  };
  return { name, title: `${what}, ${ms / 1000} s`, run };
}

function withNodeDown(disturbance: Disturbance): Disturbance {
  const { name, title } = disturbance;
  return { ...disturbance, name: `down-${name}`, title: `one node down; ${title}`, hasNodeDown: true };
}

/** The old connections never work again, so this has no end of its own. It is given that of the longest disturbance. */
const forgottenConnections: Disturbance = {
  name: "forget",
  title: "connections between nodes forgotten",
  run: async (scene) => {
    const undo = await scene.network.forget(betweenAll(scene));
    await sleep(longestMs);
    return undo;
  },
};

const killedAgent: Disturbance = {
  name: "kill-agent",
  title: "primary's agent killed",
  run: async (scene) => {
    scene.primary.killAgent();
    return null;
  },
};

export const disturbances: readonly Disturbance[] = [
  lasting(2000, "pause-primary-short", "primary paused", pause(primary)),
  lasting(longestMs, "pause-primary", "primary paused", pause(primary)),
  lasting(longestMs, "pause-standbys", "standbys paused", pause(standbys)),
  lasting(longestMs, "pause-all", "all nodes paused", pause(all)),
  lasting(2000, "cut-primary-short", "primary cut off", cut(aroundPrimary)),
  lasting(worstBackoffMs, "cut-primary-backoff", "primary cut off", cut(aroundPrimary)),
  lasting(longestMs, "cut-primary", "primary cut off", cut(aroundPrimary)),
  lasting(longestMs, "cut-clients", "primary cut off from clients too", cut(withClients)),
  lasting(longestMs, "cut-all", "all nodes cut off", cut(betweenAll)),
  lasting(longestMs, "packet-loss", "30% packet loss", losePackets),
  forgottenConnections,
  lasting(longestMs, "stall-agent", "primary's agent stalled", stallAgent),
  killedAgent,
  withNodeDown(lasting(longestMs, "pause-standby", "standby paused", pause(standbys))),
  withNodeDown(lasting(worstBackoffMs, "cut-primary", "primary cut off", cut(aroundPrimary))),
  withNodeDown(killedAgent),
];

export const failures: readonly Failure[] = [
  { name: "silent", title: "host stays silent", isSilent: true, limitMs: 8000 },
  {
    name: "silent-no-delay",
    title: "host stays silent, `failover_delay = 0`",
    isSilent: true,
    hasNoDelay: true,
    limitMs: 4000,
  },
  { name: "kill-node", title: "all processes killed", isSilent: false, limitMs: 4000 },
];

/** Ends the primary's processes. @returns a function that reconnects its host */
export async function fail(scene: Scene, { isSilent }: Failure): Promise<Undo> {
  // Stop the processes first, so that none of them reacts to the cut or to the exit of another.
  await pause(primary)(scene);
  const undo = await scene.network.cut(isSilent ? withClients(scene) : []);
  await scene.primary.killHost();
  return undo;
}
