/** How many copies a commit has when it is acknowledged. `list`, `doctor`, the page and the metrics all report this. */

import { inOtherSites } from "../state/policy.js";
import { whyNotElectable } from "../state/queries.js";
import type { MemberView, NodeView } from "./node-view.js";
import { healthyPrimary } from "./progress.js";

/** The least number of nodes, with the primary, that have flushed a commit when it is acknowledged. Null without a known primary. */
export function commitCopies(view: NodeView): number | null {
  if (!view.quorum || healthyPrimary(view) === undefined) return null;
  return 1 + (view.syncSet?.acks ?? 0);
}

export interface SingleCopy {
  /** True if the mode or the members allow no second copy. That is worth a note, but is nothing to repair or to alert on. */
  readonly isChosen: boolean;
  /** Completes "Commits have only one copy: ". */
  readonly why: string;
}

/** Returns null unless commits are being acknowledged while only the primary has them. */
export function singleCopy(view: NodeView): SingleCopy | null {
  if (commitCopies(view) !== 1 || view.commitsWait) return null;
  if (view.syncSet === undefined && !view.awaitsQuorumMode && !view.lacksChosenMode)
    return { isChosen: true, why: "the cluster is in asynchronous mode" };
  const standbys = view.members.filter(({ role, name }) => role !== "witness" && name !== view.primary);
  if (standbys.length === 0) return { isChosen: true, why: "the cluster has no standby" };
  const meant = standbys.filter((standby) => whyNeverConfirms(standby) === null);
  if (meant.length === 0)
    return {
      isChosen: true,
      why: standbys.map((standby) => `${standby.name} ${whyNeverConfirms(standby)}`).join(", "),
    };
  if (view.lacksChosenMode) return { isChosen: false, why: "the cluster is asynchronous, but nobody has chosen that" };
  const names = [...new Set(meant.map(({ name }) => name))];
  return { isChosen: false, why: `${names.join(" and ")} ${names.length === 1 ? "does" : "do"} not confirm them` };
}

export function describeSingleCopy({ why }: SingleCopy): string {
  return `Commits have only one copy: ${why}.`;
}

/** Maintenance is left out, because it is meant to end. */
function whyNeverConfirms({ tags }: MemberView): string | null {
  if (tags.replicatefrom !== undefined) return "is tagged replicatefrom";
  return whyNotElectable({ kind: "data", tags }) ?? (tags.nosync ? "is tagged nosync" : null);
}

/** In quorum mode, a standby can take over only after it has entered the synchronous set. */
export function whySetIsIncomplete(view: NodeView, among: readonly string[]): string | null {
  const { members, syncSet, awaitsQuorumMode } = view;
  if (view.standbyCluster !== undefined) return null;
  if (awaitsQuorumMode || syncSet?.isChanging) return "the synchronous set is changing";
  // A second-site rule can leave out the standbys of the primary's own site.
  const isAwaited = (member: MemberView) =>
    view.policies?.quorum?.second_site === undefined || inOtherSites(member, healthyPrimary(view));
  const outside = among
    .flatMap((name) => members.findLast((member) => member.name === name) ?? [])
    .filter(({ role, tags, maintenance }) => role === "standby" && !tags.nosync && !tags.nofailover && !maintenance)
    .filter(isAwaited)
    .find(({ id }) => syncSet?.members.includes(id) === false);
  return outside === undefined ? null : `${outside.name} is not in the synchronous set`;
}
