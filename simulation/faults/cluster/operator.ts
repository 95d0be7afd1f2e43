/** An operator who sends commands to random nodes and edits their settings. */

import { currentHolder, effectiveTags, memberById } from "../../../src/control/state/queries.js";
import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { AgentHost } from "../../world/agent/host.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { clearedTags, newMember } from "../../world/conditions/initial-state.js";
import type { Disks } from "./disks.js";

export function startOperator(cluster: Cluster): void {
  const { knobs, random, world } = cluster;
  const repeat = (name: string, everyMs: number, act: (cluster: Cluster, agent: AgentProcess) => void) =>
    cluster.repeatFault(name, everyMs, () => {
      const agent = cluster.someAgent();
      if (agent !== undefined) act(cluster, agent);
    });
  let added = 0;
  repeat("operator", knobs.operatorEveryMs, operate);
  repeat("tag", knobs.tagEveryMs, toggleTag);
  repeat("reinit", knobs.reinitEveryMs, (_, agent) => agent.command("reinit", { node: agent.host.config.nodeId }));
  repeat("leaseChange", knobs.leaseChangeEveryMs, (_, agent) => {
    agent.reload({ failoverTimeoutMs: world.knobs.leaseMs * random.pick([1, 3]) });
  });
  repeat("membership", knobs.membershipEveryMs, (_, agent) => {
    const { members, phase } = agent.state;
    const intact = members.filter(({ id, kind }) => kind === "data" && cluster.servers[id]?.rejoin === null);
    // Removing the last copies, or a node while others are lost, would destroy data without any bug.
    const mayRemove = intact.length > 2 && phase.kind === "steady" && !knobs.diskFaults;
    if (mayRemove && random.chance(0.5)) agent.command("remove", { node: random.pick(members).name });
    else if (added < 2) agent.reserveId(newMember(100 + ++added, "data"));
  });
}

function operate(cluster: Cluster, agent: AgentProcess): void {
  const { random, knobs, processes } = cluster;
  const target = random.chance(0.4) ? random.pick(agent.state.members) : undefined;
  const dice = random.uniform();
  if (dice < 0.15) agent.command(random.pick(["pause", "resume"]), {});
  else if (dice < 0.35) toggleTag(cluster, agent);
  else if (dice < 0.55 && knobs.changesMode) {
    const synchronous = random.chance(0.6) ? "quorum" : "async";
    const isModeSet = synchronous === "async" || random.chance(0.5);
    // An operator may forget a node.
    for (const one of processes) if (random.chance(0.9)) one?.reload({ synchronous, isModeSet });
  } else if (dice < 0.7) agent.command("failover", { target: target?.name, planned: true });
  // The command line asks for a failover, whereas the SQL function leaves the choice to the agent.
  else if (dice < 0.78)
    agent.command("failover", { target: target?.name, planned: false, allow_data_loss: random.chance(0.3) });
  else if (dice < 0.85) agent.command("failover", { target: target?.name, allow_data_loss: random.chance(0.5) });
  else forceFailover(agent, target?.id ?? null);
}

/** Skips the health check of the `failover` command, as if the primary had recovered just after it. */
export function forceFailover(agent: AgentProcess, target: number | null): void {
  const from = agent.state.current;
  if (from === null) return;
  agent.propose({ type: "begin", from, reason: "operator", target, waitLsn: null, allowDataLoss: false, text: "" });
}

function toggleTag({ random, knobs, servers, world }: Cluster, agent: AgentProcess): void {
  const member = memberById(agent.state, agent.id);
  if (member?.kind !== "data") return;
  const name = random.chance(knobs.nofailoverShare) ? "nofailover" : "nosync";
  const host = servers[agent.id];
  // One node becomes unelectable by a delay instead of a tag.
  if (name === "nofailover" && agent.id === 3 && host !== undefined) {
    host.delayReplay(host.applyDelayMs > 0 ? 0 : 3 * world.knobs.leaseMs);
    return;
  }
  const own = member.tags.delayed ? clearedTags(member.tags) : member.tags;
  const tags = effectiveTags({ ...own, [name]: !member.tags[name] });
  agent.reload({ tags });
  // The agent would announce the change only with its next periodic check.
  agent.propose({ type: "updateMember", member: { ...member, tags } });
}

/**
 * After the faults, clears the tags, removes members that have no machine, and accepts data loss if an election needs a
 * node that will never return.
 */
export function repair({ world, servers, processes, voters }: Cluster, disks: Disks, agent: AgentProcess): void {
  const { state } = agent;
  for (const member of state.members) {
    if (member.id > world.maxNodes) agent.command("remove", { node: member.name });
    if (member.tags.nofailover || member.tags.nosync !== clearedTags(member.tags).nosync)
      agent.propose({ type: "updateMember", member: { ...member, tags: clearedTags(member.tags) } });
  }
  const { acks, members } = state.durability;
  const isRejoining = (id: number) =>
    Boolean(servers[id]?.rejoin ?? processes[id]?.agent.components?.record.rejoinUnder(null));
  // The other copy of a commit does not exist, or may have been on a node that is being re-cloned.
  const mayHaveLostOnlyCopy = (id: number) =>
    Boolean(servers[id]?.lostRecords) && (acks === 0 || members.some((other) => other !== id && isRejoining(other)));
  const isLost = (id: number) => memberById(state, id) === undefined || disks.isMissed(id) || mayHaveLostOnlyCopy(id);
  // Any other data node is still being cloned.
  const sound = voters.filter((id) => servers[id]?.absent === false && !isRejoining(id) && !isDamaged(servers[id]));
  const holder = currentHolder(state) ?? 0;
  const isBlocked =
    state.phase.kind === "recruit"
      ? !state.phase.allowDataLoss && (members.some(isLost) || sound.length === 0)
      : disks.isMissed(holder) || (acks === 0 && servers[holder]?.hasLostCheckpoint === true);
  if (isBlocked) agent.command("failover", { allow_data_loss: true });
}

function isDamaged({ pages, recoverableEnd, hasLostCheckpoint }: AgentHost): boolean {
  return hasLostCheckpoint || pages.hasPageAfter(recoverableEnd);
}
