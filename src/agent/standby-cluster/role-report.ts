/** Answers `pg_replica.cluster_role()`, on which another cluster bases its promotion. */
import * as v from "valibot";
import { ownFailovers } from "../../control/standby-cluster/consent.js";
import type { ClusterRole } from "../../control/standby-cluster/upstream.js";
import { command } from "../requests/command.js";
import { type CommandContext, requireCaughtUp } from "../requests/context.js";
import { noArgs, outline } from "../requests/schemas.js";
import { clusterRole as roleInView } from "./view.js";

export const clusterRole = command({
  args: noArgs,
  result: outline<ClusterRole>(v.object({ role: v.picklist(["primary", "standby"]) })),
  permission: "read",
  runsOn: "receiver",
  run: reportRole,
});

export async function reportRole(context: CommandContext): Promise<ClusterRole> {
  // The stored log may end before this cluster's demotion.
  requireCaughtUp(context);
  const awaitsSuccessor = () => {
    const { standby } = context.state();
    return standby?.handedOver !== undefined && standby.timeline === undefined;
  };
  // A node that is cut off would not know that its cluster has withdrawn the offer.
  const isConfirmed = awaitsSuccessor() && (await context.confirmState?.()) === true && awaitsSuccessor();
  return { ...roleInView(context.view(), isConfirmed), failovers: ownFailovers(context.state()) };
}
