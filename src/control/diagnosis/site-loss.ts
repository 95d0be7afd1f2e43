/** Predicts from one node's view what the loss of each site would do to writes and to data. */

import { isStrict } from "../failover/quorum/second-copy.js";
import { inOtherSites } from "../state/policy.js";
import { majorityOf } from "../state/queries.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { hasVote, healthyPrimary, whyNotPromoted } from "../view/progress.js";
import { failoverOutlook, isAgentAlive } from "./outlook.js";

export interface SiteLoss {
  readonly site: string;
  readonly writes: "continue" | "fail over" | "stop";
  /** `safe` means that no acknowledged commit is lost. */
  readonly data: "safe" | "recent commits lost" | "all lost";
  readonly text: string;
}

const dataTexts: Readonly<Record<SiteLoss["data"], string>> = {
  safe: "no acknowledged commit is lost",
  "recent commits lost": "the latest acknowledged commits can be lost",
  "all lost": "no copy of the data remains",
};

/** Empty while the cluster has no primary. */
export function siteLosses(view: NodeView): SiteLoss[] {
  const primary = healthyPrimary(view);
  if (primary === undefined) return [];
  const sites = [...new Set(view.members.flatMap(({ tags }) => tags.site ?? []))].sort();
  return sites.map((site) => {
    const data = dataAfter(view, site, primary);
    const [writes, how] = writesAfter(view, site, primary);
    return { site, writes, data, text: `If site "${site}" is lost, writes ${writes}${how}; ${dataTexts[data]}.` };
  });
}

function dataAfter({ members, syncSet }: NodeView, site: string, primary: MemberView): SiteLoss["data"] {
  if (primary.tags.site !== site) return "safe";
  const lost = members.filter(({ tags }) => tags.site === site);
  if (members.every((member) => member.role === "witness" || lost.includes(member))) return "all lost";
  const isSafe = syncSet !== undefined && lost.filter(({ id }) => syncSet.members.includes(id)).length <= syncSet.acks;
  return isSafe ? "safe" : "recent commits lost";
}

function writesAfter(view: NodeView, site: string, primary: MemberView): [SiteLoss["writes"], string] {
  const left = view.members.filter((member) => member.tags.site !== site && isAgentAlive(member, view));
  const [remaining, voters] = [left.filter(hasVote).length, view.members.filter(hasVote).length];
  if (remaining < majorityOf(voters)) return ["stop", ` because only ${remaining} of ${voters} voters remain`];
  if (primary.tags.site !== site) return whyCommitsStop(view, primary, left) ?? ["continue", ` on ${primary.name}`];
  const down = (member: MemberView): MemberView =>
    member === primary || left.includes(member)
      ? member
      : { ...member, role: "stopped", state: "unreachable", lastSeenMs: null };
  const outlook = failoverOutlook({ ...view, members: view.members.map(down) });
  if (!outlook.ready) return ["stop", ` because ${outlook.problem}`];
  const next = left.find(({ name }) => outlook.candidates.includes(name));
  return whyCommitsStop(view, next, left) ?? ["fail over", ` to ${outlook.candidates.join(" or ")}`];
}

function whyCommitsStop(
  view: NodeView,
  primary: MemberView | undefined,
  left: readonly MemberView[],
): ["stop", string] | null {
  const { syncSet, policies } = view;
  if (syncSet === undefined) return null;
  const policy = policies?.quorum;
  // A rule keeps a tagged standby in the set if it has no other.
  const mayConfirm = (member: MemberView) =>
    syncSet.members.includes(member.id) || (!member.tags.nosync && !whyNotPromoted(member));
  const standbys = left.filter((member) => member !== primary && member.role === "standby" && mayConfirm(member));
  if (policy?.second_site === "required" && !standbys.some((member) => inOtherSites(member, primary))) {
    return ["stop", " because quorum.second_site requires a standby in another site"];
  }
  return isStrict(view) && standbys.length === 0 ? ["stop", " because quorum.strict requires a standby"] : null;
}
