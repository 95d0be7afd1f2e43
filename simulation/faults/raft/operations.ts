/** Operator actions on the Raft cluster, and faults that occur at random times. */

import type { ConfOp, NodeId, Status } from "../../../src/raft/types.js";
import { changeClockRate, crash, haltedMembers, pause, peerLost } from "../../world/machines/lifecycle.js";
import type { SimulatedNode } from "../../world/machines/simulated-node.js";
import { addMachine } from "../../world/machines/startup.js";
import type { World } from "../../world/machines/world.js";
import { replaceHalted } from "./replacement.js";

/** A split along the halves of a joint configuration lasts this long, and on average as much again. */
const splitElectionTimeouts = 3;

export function startOperations(world: World): void {
  const { knobs, operationsRandom: random } = world;
  const repeat = (name: string, everyMs: number, act: (world: World) => void) =>
    world.repeat(name, everyMs, () => world.faultsPaused || act(world));
  const onNode = (name: string, everyMs: number, choose: typeof someNode, act: (node: SimulatedNode) => void) =>
    repeat(name, everyMs, () => {
      const node = choose(world);
      if (node !== null && world.injects(name, node.id)) act(node);
    });
  const isAwake = (node: SimulatedNode) => node.pausedUntilMs <= world.nowMs;
  const someId = () => random.integer(1, world.nodes.length - 1);
  onNode("crash", knobs.crashEveryMs, someNode, (node) => crash(world, node));
  onNode("pause", knobs.pauseEveryMs, someNode, (node) => pause(world, node, random.exponential(knobs.pauseMeanMs)));
  onNode("clock", knobs.clockChangeEveryMs, someNode, (node) => changeClockRate(world, node));
  onNode("campaign", knobs.campaignEveryMs, someNode, (node) => isAwake(node) && world.campaign(node));
  onNode("transfer", knobs.transferEveryMs, someLeader, (node) => {
    if (isAwake(node)) world.transferLeadership(node, someId());
  });
  onNode("reset", knobs.resetEveryMs, someNode, (node) => {
    const peer = someId();
    world.marks.connectionReset++;
    if (peer !== node.id) peerLost(world, node, peer, 0);
  });
  if (knobs.partition !== "none") repeat("partition", knobs.partitionEveryMs, partition);
  if (world.layer.runner !== undefined) return;
  repeat("membership", knobs.membershipEveryMs, changeMembership);
  repeat("jointSplit", knobs.jointSplitEveryMs, replaceInSplit);
  if (knobs.diskLossChance + knobs.damageChance > 0) repeat("replace", knobs.electionTimeoutMs, replaceHalted);
}

/** Any node that believes it is the leader, including a deposed one. */
export function someLeader(world: World): SimulatedNode | null {
  return world.operationsRandom.pick(world.nodes.filter((node) => node?.leads)) ?? null;
}

export function someNode(world: World): SimulatedNode | null {
  return world.nodes[world.operationsRandom.integer(1, world.nodes.length - 1)] ?? null;
}

function partition(world: World): void {
  const leader = someLeader(world)?.id ?? 0;
  const forMs = world.operationsRandom.exponential(world.knobs.partitionForMs);
  if (!world.injects("partition", leader)) return;
  world.network.partition(world.nodes.length - 1, leader);
  world.after(forMs, "reconnect", () => world.network.unite());
}

function changeMembership(world: World): void {
  const leader = someLeader(world);
  if (leader === null || leader.status === null || leader.pausedUntilMs > world.nowMs) return;
  if (!world.injects("membership", leader.id)) return;
  const { config } = leader.status;
  // A member that never comes back is replaced first: another change could leave no majority of those that do.
  if (haltedMembers(world, [...config.voters, ...config.votersOutgoing, ...config.learners]).length > 0) return;
  if (config.votersOutgoing.length > 0 && !config.autoLeave) {
    world.changeConfiguration(leader, { transition: "leave", ops: [] });
    return;
  }
  const ops = drawChange(world, leader.status);
  if (ops.length === 0) return;
  const explicit = ops.length > 1 && world.operationsRandom.chance(0.3);
  world.changeConfiguration(leader, { transition: explicit ? "jointExplicit" : "auto", ops });
}

/**
 * Replaces a voter and partitions the network at once: a majority of the new voters knows the joint configuration, and
 * a majority of the old voters does not.
 */
function replaceInSplit(world: World): void {
  const leader = someLeader(world);
  const config = leader?.status?.config;
  if (leader === null || config === undefined || leader.pausedUntilMs > world.nowMs) return;
  const { voters, votersOutgoing, learners } = config;
  if (votersOutgoing.length > 0 || haltedMembers(world, [...voters, ...learners]).length > 0) return;
  const random = world.operationsRandom;
  const joining = learners[0];
  if (joining === undefined) {
    const id = world.injects("jointSplit", leader.id) ? addMachine(world) : 0;
    if (id !== 0) world.changeConfiguration(leader, { transition: "auto", ops: [{ type: "addLearner", id }] });
    return;
  }
  const others = voters.filter((id) => id !== leader.id);
  if (others.length < 2) return;
  const leaving = random.pick(others);
  const forMs = world.knobs.electionTimeoutMs * (splitElectionTimeouts + random.exponential(splitElectionTimeouts));
  if (!world.injects("jointSplit", leader.id)) return;
  const ops: ConfOp[] = [
    { type: "addVoter", id: joining },
    { type: "remove", id: leaving },
  ];
  if (!world.changeConfiguration(leader, { transition: "auto", ops }).ok) return;
  const staying = others.filter((id) => id !== leaving);
  const majority = (voters.length >> 1) + 1;
  world.network.split(world.nodes.length - 1, [leader.id, joining, ...staying].slice(0, majority));
  world.after(forMs, "reconnect", () => world.network.unite());
}

function drawChange(world: World, status: Status): ConfOp[] {
  const random = world.operationsRandom;
  const { voters, learners } = status.config;
  const learner: NodeId | undefined = learners.length > 0 ? random.pick(learners) : undefined;
  const dice = random.uniform();
  if (learner !== undefined && dice < 0.35) return [{ type: "addVoter", id: learner }];
  if (learner !== undefined && dice < 0.65) {
    return [
      { type: "addVoter", id: learner },
      { type: "remove", id: random.pick(voters) },
    ];
  }
  if (dice < 0.45) {
    const id = addMachine(world);
    if (id !== 0) return [{ type: "addLearner", id }];
  }
  if (voters.length > 1 && dice < 0.7) return [{ type: "remove", id: random.pick(voters) }];
  if (voters.length > 2 && dice < 0.8) return [{ type: "addLearner", id: random.pick(voters) }];
  return learner !== undefined ? [{ type: "addVoter", id: learner }] : [];
}

/** An operator who entered a joint configuration by hand also leaves it. */
export function leaveJointByHand(world: World): void {
  const leader = world.leader();
  const config = leader?.status?.config;
  if (leader === null || config === undefined) return;
  if (config.votersOutgoing.length > 0 && !config.autoLeave)
    world.changeConfiguration(leader, { transition: "leave", ops: [] });
}
