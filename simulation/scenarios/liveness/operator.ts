/**
 * An operator runs `failover --candidate` while the other nodes' volumes are slow or hung, and while a switchover or failover may
 * be in progress. Checks invariant operator-gets-out:
 *
 *   operator-waits   within 15 s, the candidate accepts writes, or the cluster names the command that accepts a loss
 *   unasked-loss     the command's own election gives up no commit of a primary whose host is up
 *   advice-fails     after that command, the candidate accepts writes within 15 s
 *
 * The candidate's own volumes are healthy, and so are the Raft logs of a majority.
 */

import { majorityOf } from "../../../src/control/state/queries.js";
import { Random } from "../../engine/random.js";
import { Violation } from "../../engine/violation.js";
import type { AgentHost } from "../../world/agent/host.js";
import { serverVolumes, tableVolumes, type VolumeKind, volumeKinds } from "../../world/postgres/volumes.js";
import type { Scenario, Script } from "../script.js";

const stream = 71;
const forever = Number.POSITIVE_INFINITY;
const limitMs = 15_000;

export function operatorsFailover(seed: number, nodes: number): Scenario {
  const random = new Random(seed, stream);
  const knobs = {
    quorum: random.chance(0.5),
    witnesses: nodes < 3 ? 0 : random.pick([0, 0, 0, 1]),
    readEveryMs: 2000,
    shipMeanMs: random.pick([0.5, 20]),
    serverRestartMeanMs: random.pick([20, 2000]),
    crashRecoveryTimeoutMs: 30_000,
  };
  return { name: "operator", text: "", knobs, run: (script) => runSchedule(script, random) };
}

async function runSchedule(script: Script, random: Random): Promise<void> {
  const primary = await script.steady();
  await script.sleep(script.leaseMs);
  const standbys = script.hosts.filter((host) => host !== primary);
  if (standbys.length === 0) return;
  const candidate = random.pick(standbys);
  const others = script.hosts.filter((host) => host !== candidate);
  if (random.chance(0.1)) script.agent(candidate.id).command("pause", {});
  // This many nodes may be unable to write their Raft log.
  let spare = script.state.members.length - majorityOf(script.state.members.length);
  const losesPrimary = spare > 0 && random.chance(0.3);
  if (losesPrimary) spare--;
  for (const host of others.filter((one) => random.chance(one === primary ? 0.8 : 0.4))) {
    const kinds = random.pick<readonly VolumeKind[]>([["data"], ["wal"], tableVolumes, serverVolumes, volumeKinds]);
    const writeMs = random.pick([40, 300, 2000, forever]);
    const spoilsLog = kinds.includes("state") && writeMs > 40 && !(losesPrimary && host === primary);
    host.volumes.slow(spoilsLog && spare-- <= 0 ? serverVolumes : kinds, writeMs);
  }
  await script.sleep(random.between(0, 4000));
  if (random.chance(0.3)) {
    script.agent(candidate.id).command("failover", { planned: true, target: random.pick(standbys).config.nodeId });
  }
  if (losesPrimary) script.crashMachine(primary.id, forever);
  await script.sleep(random.pick([0, 1000, 12_000, 25_000]) * random.uniform());
  if (!candidate.mayWrite()) await failOverTo(script, candidate);
}

/** Runs the command on the candidate's machine, and follows the cluster's advice if it gives any. */
export async function failOverTo(script: Script, candidate: AgentHost): Promise<void> {
  const { world } = script;
  const target = candidate.config.nodeId;
  const view = () => script.cluster.processes[candidate.id]?.agent.components?.report.view();
  let refusalHint = "";
  const advises = () =>
    `${view()?.waitingFor} ${refusalHint}`.includes(`failover --candidate ${target} --allow-data-loss`);
  const isOpen = () => candidate.mayWrite() && script.state.phase.kind === "steady";
  const outcomeOf = async (allowDataLoss: boolean, isOver: () => boolean) => {
    script
      .agent(candidate.id)
      .command("failover", { target, planned: false, allow_data_loss: allowDataLoss }, ({ hint }) => {
        refusalHint = hint ?? "";
      });
    const untilMs = world.nowMs + limitMs;
    await script.until("the command's outcome", () => isOver() || world.nowMs > untilMs);
    const { phase } = script.state;
    const seen = `in phase ${phase.kind}, with primary ${view()?.primary}: ${view()?.waitingFor}`;
    return isOver() ? null : `${limitMs} ms after the command, node ${candidate.id} accepts no writes ${seen}`;
  };
  const { marks, writable } = script.cluster;
  const lossesBefore = marks.asyncLoss;
  let isOwnElection = writable !== undefined;
  const late = await outcomeOf(false, () => {
    const { phase } = script.state;
    if (phase.kind === "recruit" && phase.reason !== "operator") isOwnElection = false;
    return isOpen() || advises();
  });
  if (late !== null) throw new Violation("operator-waits", late);
  if (isOwnElection && marks.asyncLoss > lossesBefore)
    throw new Violation("unasked-loss", `node ${candidate.id} has taken over without a commit of node ${writable?.id}`);
  world.marks.count(isOpen() ? "operator:tookOver" : "operator:advised");
  const failed = isOpen() ? null : await outcomeOf(true, isOpen);
  if (failed !== null) throw new Violation("advice-fails", failed);
}
