/** Checks the site and quorum policies against the members. */
import type { ConfigDocument } from "../state/config.js";
import type { Member } from "../state/member.js";
import { inOtherSites } from "../state/policy.js";
import type { MemberView } from "../view/node-view.js";

export type Policies = Pick<ConfigDocument, "sites" | "quorum">;

export interface PolicyProblem {
  readonly path: readonly [section: keyof Policies, key: string];
  readonly cause: string;
  readonly hint: string;
}

/** Returns the rules that these data nodes could not keep even if all of them were running. */
export function policyProblems(
  { sites, quorum = {} }: Policies,
  dataNodes: ReadonlyArray<Member | MemberView>,
  isQuorumMode: boolean,
): PolicyProblem[] {
  const problems: PolicyProblem[] = [];
  const add = (section: keyof Policies, key: string, cause: string, hint: string) =>
    problems.push({ path: [section, key], cause, hint });
  const electable = dataNodes.filter(({ tags }) => !tags.nofailover);
  const synchronous = electable.filter(({ tags }) => !tags.nosync);
  const setSite = "Set pg_replica.site on each node and reload.";
  if (sites?.preferred !== undefined && !electable.some(({ tags }) => tags.site === sites.preferred)) {
    add("sites", "preferred", "no node that can be promoted is in this site", setSite);
  }
  const standbys = Math.max(0, synchronous.length - 1);
  const addStandby = "Add a standby. Nodes tagged nosync, nofailover, novote or replicatefrom do not count.";
  for (const [key, value] of Object.entries(quorum)) {
    if (value === false) continue;
    const needed = typeof value === "number" ? value : 1;
    if (!isQuorumMode) {
      add("quorum", key, "commits wait for no standby in asynchronous mode", "Set pg_replica.synchronous to quorum.");
    } else if (needed > standbys) {
      const cause = `commits would wait for ${needed} of the standbys, but synchronous_standby_names can list only ${standbys}`;
      add("quorum", key, cause, addStandby);
    }
  }
  if (quorum.second_site === undefined) return problems;
  const unplaced = electable.find(({ tags }) => tags.site === undefined);
  const alone = electable.find((node) => !synchronous.some((other) => inOtherSites(node, other)));
  if (unplaced !== undefined) add("quorum", "second_site", `node "${unplaced.name}" has no site`, setSite);
  else if (alone !== undefined) {
    const cause = `with node "${alone.name}" as primary, synchronous_standby_names could list no standby in another site`;
    add("quorum", "second_site", cause, addStandby);
  }
  return problems;
}
