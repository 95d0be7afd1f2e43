/** Predicts whether a standby cluster could be promoted now, and at what cost. */
import { hasRepository } from "../features.js";
import { describeUnpromotable } from "../values/findings.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { standbyLeaderOf, whyNotPromoted } from "../view/progress.js";
import { surveyEveryMs } from "./upstream.js";

/** The public form, as `doctor` shows it. */
export interface PromotionOutlook {
  readonly ready: boolean;
  /** `lost_seconds` is an upper bound, or null if it is unknown. */
  readonly candidates: ReadonlyArray<{ readonly node: string; readonly lost_seconds: number | null }>;
  readonly lacks: readonly string[];
  readonly summary: string;
}

/** The subject of the finding that the upstream's nodes could not log in here. */
export const wayBack = "way back";

function whyNoCandidate(member: MemberView): string | null {
  if (member.facts?.cannotBePromoted) return `it ${describeUnpromotable(member.findings)}`;
  return whyNotPromoted(member) ?? (member.role === "standby" ? null : "its server is not running");
}

function whyNoPromotion({ quorum, commitStalled, self, members }: NodeView): string | null {
  if (!quorum || commitStalled) return `${self.name} cannot reach a working majority of the members`;
  if (members.some((member) => whyNoCandidate(member) === null)) return null;
  return `no node can be promoted (${members.map((member) => `${member.name}: ${whyNoCandidate(member)}`).join("; ")})`;
}

/** A planned promotion must also read the offer from the upstream. */
export function whyNoSwap(view: NodeView): string | null {
  const isCutOff = standbyLeaderOf(view)?.lagBytes === null;
  return whyNoPromotion(view) ?? (isCutOff ? "its standby leader cannot query the upstream" : null);
}

/** @param commitAgesMs by node, the age of the last commit that it has replayed */
export function promotionOutlook(view: NodeView, commitAgesMs: ReadonlyMap<string, number>): PromotionOutlook {
  const lacks = [
    ...(view.standbyCluster?.wantsQuorum === false ? ["quorum mode"] : []),
    ...(hasRepository(view) ? [] : ["managed backups"]),
    ...(view.members.some(({ findings }) => findings?.some(({ check }) => check === "clients"))
      ? ["access for some of the upstream's clients"]
      : []),
    ...(view.members.some(({ findings }) => findings?.some(({ subject }) => subject === wayBack))
      ? ["a way back"]
      : []),
    ...(view.standbyCluster?.hosts.length === 0 ? ["a tested connection to the old site for the way back"] : []),
  ];
  const why = whyNoPromotion(view);
  if (why !== null) return { ready: false, candidates: [], lacks, summary: `A promotion would not work now: ${why}.` };
  const candidates = view.members
    .filter((member) => whyNoCandidate(member) === null)
    .map(({ name, lagBytes }) => {
      const lostMs = Math.min(lagBytes === 0 ? surveyEveryMs : Infinity, commitAgesMs.get(name) ?? Infinity);
      return { node: name, lost_seconds: lostMs === Infinity ? null : Math.max(1, Math.ceil(lostMs / 1000)) };
    });
  const losses = candidates.map(
    ({ node, lost_seconds }) => `${lost_seconds === null ? "an unknown span" : `up to ${lost_seconds} s`} on ${node}`,
  );
  const lacking = lacks.length === 0 ? "" : ` The promoted cluster would lack: ${lacks.join(", ")}.`;
  const summary = `A promotion would work now. Commits lost if it is forced: ${losses.join(", ")}.${lacking}`;
  return { ready: true, candidates, lacks, summary };
}
