/** With the default settings, a disturbance of up to 5 s costs clients only time. The seed chooses the disturbances. */
import { tokensEqual } from "../../src/control/values/token.js";
import type { NodeId } from "../../src/raft/types.js";
import { peerLost } from "../world/machines/lifecycle.js";
import type { Scenario, Script } from "./script.js";

const longestMs = 5000;
const resumeWithinMs = 2000;
/** The transport needs this long at most to replace its connections after an outage. */
const redialMs = 700;
const rounds = 4;

/** Each resolves when the disturbance ends. */
const disturbances = {
  async "a stall of the agents"(script, ids, ms) {
    for (const id of ids) script.freezeAgent(id, ms);
    await script.sleep(ms);
  },
  async "a pause"(script, ids, ms) {
    for (const id of ids) {
      script.freezeAgent(id, ms);
      script.stallStorage(id, ms);
    }
    script.cutReplication(...ids);
    await script.sleep(ms);
    script.reconnect();
  },
  async "a network outage"(script, ids, ms) {
    const { world, cluster } = script;
    world.network.isolate(world.nodes.length - 1, ids);
    for (const node of world.nodes) {
      const lost = script.state.members.filter(({ id }) => node && !world.linked(node.id, id));
      for (const { id } of lost)
        if (node && cluster.random.chance(0.5)) peerLost(world, node, id, cluster.random.between(0, ms));
    }
    await script.sleep(ms);
    world.after(cluster.random.between(0, redialMs), "redial", () => script.reconnect());
  },
  async "a crash of the agents"(script, ids, ms) {
    for (const id of ids) script.crashAgent(id);
    await script.sleep(ms);
  },
} satisfies Record<string, (script: Script, ids: readonly NodeId[], ms: number) => Promise<void>>;

async function disturbRepeatedly(script: Script): Promise<void> {
  const { random, marks } = script.cluster;
  const primary = await script.steady();
  const others = script.state.members.map(({ id }) => id).filter((id) => id !== primary.id);
  await script.sleep(script.leaseMs);
  const down = random.chance(0.4) ? random.pick(others) : null;
  if (down !== null) script.crashMachine(down, Number.POSITIVE_INFINITY);
  const running = others.filter((id) => id !== down);
  const all = [primary.id, ...running];
  const token = script.state.current;
  const errors = () => marks.writeRefusedByFence + marks.ackRefusedByFence;
  const errorsBefore = errors();
  // In quorum mode, commits may wait until the lost node has left the synchronous set.
  await script.sleep(script.leaseMs);
  await script.acknowledged();

  for (let round = 0; round < rounds; round++) {
    const [kind, disturb] = random.pick(Object.entries(disturbances));
    const ids = random.pick([[primary.id], running, all, all.filter(() => random.chance(0.5))]);
    const ms = random.pick([longestMs, random.integer(1000, longestMs)]);
    const what = `${kind} of ${ms} ms on nodes ${ids.join(", ")}`;
    script.world.note(`script: ${what}`);
    await disturb(script, ids, ms);
    // The remainder of the old lease proves nothing, so wait for a write that is acknowledged under a new one.
    const endedAtMs = script.world.nowMs;
    const { deadlineMs } = primary.lease;
    const isRenewed = () => primary.lease.deadlineMs > deadlineMs && primary.mayWrite();
    await script.until(`a renewal after ${what}`, isRenewed, resumeWithinMs);
    primary.write();
    await script.acknowledged();
    script.expect(script.world.nowMs - endedAtMs <= resumeWithinMs, `writes to resume promptly after ${what}`);
    await script.sleep(random.between(1, 2) * script.leaseMs);
    script.expect(tokensEqual(script.state.current, token), `no failover after ${what}`);
    script.expect(errors() === errorsBefore, `no client error after ${what}`);
  }
}

const layouts = [
  { name: "3-nodes", nodes: 3, witnesses: 0 },
  { name: "5-nodes", nodes: 5, witnesses: 0 },
  { name: "witness", nodes: 3, witnesses: 1 },
];

export const hiccups: readonly Scenario[] = layouts.flatMap(({ name, nodes, witnesses }) =>
  [false, true].map((quorum) => ({
    name: `hiccups-${name}-${quorum ? "quorum" : "async"}`,
    text: "A disturbance of up to 5 s causes no error and no failover, and writes resume within 2 s of its end.",
    nodes,
    knobs: { witnesses, quorum, sharedNetwork: true },
    run: disturbRepeatedly,
  })),
);
