/**
 * A schedule whose faults stay. A healthy cluster meets them all at once, and two things must hold while they last:
 *
 *   no-progress       if they spare a majority that could have a primary, the cluster gets one that commits
 *   doctor-mistaken   if doctor then says that a failover would work, the loss of the primary's host gives a new one
 *
 * These are invariant majority-makes-progress and invariant doctor-is-right.
 */

import { describeOutlook } from "../../../src/control/diagnosis/outlook.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Member } from "../../../src/control/state/member.js";
import { inOtherSites } from "../../../src/control/state/policy.js";
import { isElectable, majorityOf, memberById } from "../../../src/control/state/queries.js";
import type { NodeId } from "../../../src/raft/types.js";
import { Random } from "../../engine/random.js";
import { Violation } from "../../engine/violation.js";
import { drawIrrelevantFindings, drawSites } from "../../world/conditions/features.js";
import type { Scenario, Script } from "../script.js";
import { runDoctor } from "./doctor.js";
import { applyLastingFaults } from "./faults.js";

const stream = 70;
/** In leases of 3 s, the default. Most schedules need a few; the rest is for promotions that fail and are repeated. */
const progressLeases = 60;
/** A primary has settled once it has committed in each of this many leases. It is longer than `unresponsive_timeout`. */
const settledLeases = 7;
/** How long to watch a cluster that need not recover. */
const watchLeases = 5;

export function lastingFaults(seed: number, nodes: number): Scenario {
  const random = new Random(seed, stream);
  const sites = nodes >= 3 && random.chance(0.25) ? drawSites(seed, true) : null;
  const knobs = {
    quorum: random.chance(0.65),
    witnesses: nodes < 3 || sites !== null ? 0 : random.pick([0, 0, 1, Math.floor(nodes / 2)]),
    sites,
    retention: random.chance(0.1),
    roundTripMs: random.pick([0, 0, 0, 300]),
    writeEveryMs: 500,
    readEveryMs: 2000,
    shipMeanMs: random.pick([0.5, 100]),
    serverRestartMeanMs: random.pick([20, 2000]),
    crashRecoveryTimeoutMs: 30_000,
    irrelevantFindings: drawIrrelevantFindings(seed),
    hasSeparateVolumes: true,
  };
  const run = (script: Script) => runSchedule(script, random);
  return { name: "liveness", text: "", knobs, run };
}

async function runSchedule(script: Script, random: Random): Promise<void> {
  const { world } = script;
  const first = await script.steady();
  for (const host of script.hosts) {
    if (host !== first && random.chance(0.15)) await script.tag(host.id, { nofailover: true });
  }
  await script.sleep(script.leaseMs * random.between(2, 3));
  await script.steady();

  const spared = random.chance(0.7) ? drawSpared(script.state, random) : [];
  world.note(`the faults spare ${spared.join(", ") || "no majority"}`);
  applyLastingFaults(script, random, spared);
  if (await settles(script, spared.length > 0 ? progressLeases : watchLeases)) await testDoctor(script, random);
  else if (spared.length > 0)
    throw new Violation("no-progress", `no lasting primary, although nodes ${spared} can talk`);
  // A write that has stalled ends only with its machine.
  for (const { id } of script.state.members) if (script.host(id).outageMs("storageStall") > 0) script.crashMachine(id);
}

/** A random majority that has a node to promote and satisfies the quorum rules, or none. */
function drawSpared(state: ControlState, random: Random): NodeId[] {
  const spared = [...state.members];
  while (spared.length > majorityOf(state.members.length)) spared.splice(random.integer(0, spared.length - 1), 1);
  return couldHavePrimary(state, spared) ? spared.map(({ id }) => id) : [];
}

function couldHavePrimary({ durability, config, members }: ControlState, spared: readonly Member[]): boolean {
  const eligible = spared.filter(isElectable);
  if (durability.inForce === null) return eligible.length > 0;
  const ordinary = members.filter(({ kind, tags }) => kind === "data" && !tags.nofailover && !tags.nosync);
  const { second_site, strict = ordinary.length >= 3 && durability.acks > 0 } = config?.document.quorum ?? {};
  if (second_site === "required" && !eligible.some((a) => eligible.some((b) => inOtherSites(a, b)))) return false;
  const positions = eligible.filter(({ id }) => durability.members.includes(id));
  return eligible.length > Number(strict) && positions.length >= durability.members.length - durability.acks;
}

/** Whether one primary begins to commit within `leases`, and keeps doing so. */
async function settles(script: Script, leases: number, forLeases = settledLeases): Promise<boolean> {
  const { cluster } = script;
  let streak = 0;
  for (let waited = 0; streak < forLeases; waited++) {
    if (waited - streak > leases) return false;
    const primary = cluster.writable;
    const before = cluster.marks.writeAcked;
    await script.sleep(script.leaseMs / 2);
    primary?.write();
    await script.sleep(script.leaseMs / 2);
    const commits = primary !== undefined && cluster.writable === primary && cluster.marks.writeAcked > before;
    streak = commits ? streak + 1 : 0;
    if (streak === forLeases)
      script.world.marks.count(`settledWithinLeases:${10 * Math.ceil((waited + 1 - streak) / 10)}`);
  }
  return true;
}

async function testDoctor(script: Script, random: Random): Promise<void> {
  const { cluster, world } = script;
  const agents = cluster.processes.filter((one) => one?.agent.components && one.machine.pausedUntilMs <= world.nowMs);
  const agent = random.pick(agents);
  const outlook = agent === undefined ? null : await runDoctor(script, agent);
  const primary = cluster.writable;
  if (outlook === null || primary === undefined) return;
  world.note(`doctor on node ${agent?.id}: ${describeOutlook(outlook)}`);
  script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
  const works = await settles(script, outlook.ready ? progressLeases : watchLeases, 1);
  world.marks.count(`doctor:${outlook.ready ? "wouldWork" : works ? "falseAlarm" : "wouldNotWork"}`);
  if (works || !outlook.ready) return;
  const name = memberById(script.state, primary.id)?.name;
  throw new Violation("doctor-mistaken", `no primary after the loss of ${name}. ${describeOutlook(outlook)}`);
}
