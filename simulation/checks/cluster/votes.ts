/** Maintenance must not weaken quorum mode, and every vote must return after it. */
import { hasSet } from "../../../src/control/failover/durability/rules.js";
import type { Configuration } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import type { Cluster } from "../../world/cluster/cluster.js";

/** Call for each committed Raft configuration, before it replaces the cluster's voters. */
export function checkVoters({ truth, world, voters }: Cluster, { learners }: Configuration): void {
  const demoted = learners.find((id) => voters.includes(id));
  if (demoted === undefined) return;
  world.marks.count("voteSurrendered");
  // The novote tag withdraws a vote in either mode.
  const isForMaintenance = truth.members.some(
    ({ id, tags, maintenance }) => id === demoted && maintenance && !tags.novote,
  );
  if (isForMaintenance && hasSet(truth.durability))
    throw new Violation("quorum-weakened", `node ${demoted} gives up its vote in quorum mode`);
}

export function whyVoteIsMissing({ truth, voters }: Cluster): string | null {
  const member = truth.members.find(({ id, maintenance }) => maintenance !== undefined || !voters.includes(id));
  return member === undefined ? null : `node ${member.id} is in maintenance or has no vote`;
}
