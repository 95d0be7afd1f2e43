/** An operator who starts and cancels rolling restarts. */
import { chooseOrder, type PendingByNode, planFor } from "../../../src/agent/operations/rolling-restart/plan.js";
import { OperationError } from "../../../src/agent/steps/step.js";
import { activeOperation, nextOperationId } from "../../../src/control/operations/progress.js";
import type { RestartPlan } from "../../../src/control/state/operations/rolling-restart.js";
import type { NodeView } from "../../../src/control/view/node-view.js";
import { Random } from "../../engine/random.js";
import type { Cluster } from "../../world/cluster/cluster.js";

/** "lowering" restarts the primary first, as when a limit such as max_connections is lowered. */
export type RestartStyle = "switchover" | "inPlace" | "lowering";

const eventStream = 81;

/** @throws OperationError if the cluster is not ready */
export function planRollingRestart(view: NodeView, style: RestartStyle, timeoutMs: number): RestartPlan {
  const lowered = { name: "max_connections", running: 100, configured: 50, wasRaised: false };
  const pending: PendingByNode = new Map(
    view.members.map(({ name }) => [
      name,
      { settings: [], limits: style === "lowering" && name === view.primary ? [lowered] : [] },
    ]),
  );
  const order = chooseOrder(view, { pendingOnly: false, inPlace: style === "inPlace", candidate: null }, pending);
  return planFor(view, order, pending, { timeoutMs });
}

export function startOperations(cluster: Cluster): void {
  const { world, knobs } = cluster;
  if (!knobs.runsOperations) return;
  const random = new Random(world.seed, eventStream);
  const { leaseMs } = world.knobs;
  const act = () => {
    world.after(random.exponential(leaseMs / 2), "operation", act);
    const process = random.pick(cluster.processes.filter((one) => one?.agent.components));
    const style = random.pick(["switchover", "switchover", "inPlace", "lowering"] as const);
    const timeoutMs = Math.ceil(Math.min(20_000, leaseMs * random.pick([1, 4, 10])));
    const mayCancel = random.chance(0.1);
    if (process === undefined || world.faultsPaused || !cluster.isWarm || !world.injects("operation")) return;
    const active = activeOperation(process.state);
    if (active !== undefined) {
      if (mayCancel) process.command("cancelOperation", { id: active.id });
      return;
    }
    try {
      const plan = planRollingRestart(process.agent.view(), style, timeoutMs);
      process.command("startOperation", { id: nextOperationId(process.state), plan });
    } catch (error) {
      if (!(error instanceof OperationError)) throw error;
    }
  };
  world.after(random.exponential(leaseMs / 2), "operation", act);
}
