/** Answers `pg_replica.cluster_role()`, on which another cluster bases its promotion. */
import type { ClusterRole } from "../../control/standby/upstream.js";
import { type CommandContext, requireCaughtUp } from "../commands/context.js";
import { clusterRole } from "./view.js";

export async function reportRole(context: CommandContext): Promise<ClusterRole> {
  // The stored log may end before this cluster's demotion.
  requireCaughtUp(context);
  const awaitsSuccessor = () => {
    const { standby } = context.state();
    return standby?.handedOver !== undefined && standby.timeline === undefined;
  };
  // A node that is cut off would not know that its cluster has taken the handover back.
  const isConfirmed = awaitsSuccessor() && (await context.confirmState?.()) === true && awaitsSuccessor();
  return clusterRole(context.view(), isConfirmed);
}
