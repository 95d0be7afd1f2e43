/** Works out the next step for a standby that receives no WAL, by comparing it with the server that it should follow. */

import { describeError } from "../../control/errors.js";
import type { NodeAction } from "../../control/failover/decisions.js";
import { describeLoss, mayDiscard, type Parting } from "../../control/standby-cluster/consent.js";
import type { WalPoint } from "../../control/standby-cluster/history.js";
import {
  chooseSource,
  type RemoteServer,
  whyLeaderNotClonable,
  whyNoSource,
  whyUnfit,
} from "../../control/standby-cluster/upstream.js";
import { type HistoryVerdict, judgeHistory } from "../../control/standby-cluster/verdict.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Member } from "../../control/state/member.js";
import { promotionOf } from "../../control/state/queries.js";
import type { Upstream } from "../../control/state/standby.js";
import type { Token } from "../../control/values/token.js";
import { compareTokens } from "../../control/values/token.js";
import { isUnable, type Unable, unable } from "../../control/values/unable.js";
import { expandHosts } from "../../postgres/client/conninfo.js";
import { serverName } from "../../postgres/standby-cluster/remote.js";
import type { UpstreamAccess } from "../../postgres/standby-cluster/types.js";
import { compareWith, survey } from "./compare.js";

type RejoinAction = Extract<NodeAction, { type: "rejoin" }>;

export type Plan =
  | { readonly kind: "follow"; readonly source: RemoteServer }
  /** `hasDiverged` is null if no comparison was made. */
  | { readonly kind: "wait"; readonly why: string; readonly hasDiverged: boolean | null }
  | { readonly kind: "lead"; readonly why: string }
  | { readonly kind: "rejoin"; readonly action: RejoinAction; readonly source: RemoteServer };

export interface Situation {
  readonly access: UpstreamAccess;
  readonly state: ControlState;
  readonly token: Token;
  readonly pointedAt: Token | null;
  /** Null for a clone that needs more WAL to become consistent. */
  readonly end: WalPoint | null;
  /** True if an operator has asked for a re-clone. */
  readonly isRecloneAsked: boolean;
  /** Why this node's data cannot be used any more. */
  readonly whyDamaged?: string | undefined;
  /** True if the receiver kept waiting at the end of a timeline, as it does when the server aims for an abandoned one. */
  readonly isStuckAtSwitchPoint: boolean;
}

/** Returns the server of the upstream to follow, or why there is none. */
export async function findSource(
  access: UpstreamAccess,
  state: ControlState,
  dsn: string | null,
  end: WalPoint | null,
): Promise<RemoteServer | Unable> {
  const { servers, failures } = await survey(dsn, access.inspect);
  const source = chooseSource(state, servers);
  if (source !== undefined) return source;
  const others = servers.map(async (server) => {
    const needsConsent = end !== null && server.isWritable && whyUnfit(state, server) === null;
    const loss = needsConsent && (await compareWith(access, end, server).then(describeLoss, () => null));
    return `${server.name}: ${whyNoSource(state, server)}${loss ? `, and it lacks ${loss}` : ""}`;
  });
  const reasons = [...(await Promise.all(others)), ...failures];
  return unable(`no server of the upstream can be followed (${reasons.join("; ")})`);
}

/** For the standby leader, and for a node that has diverged from it. */
export async function planFromUpstream(situation: Situation, upstream: Upstream): Promise<Plan> {
  const { access, state } = situation;
  const source = await findSource(access, state, upstream.dsn, situation.end);
  if (isUnable(source)) return waiting(source.why);
  if (situation.isRecloneAsked && !source.isWritable) return waiting("the upstream has no writable primary to clone");
  const judged = await judge(situation, source, upstream.restoreCommand !== null);
  // Never discard data for a source that is not writable, because only a writable primary shows which history counts.
  if (judged.verdict.kind !== "follow" && !source.isWritable) return waiting(judged.verdict.why);
  // Treat a re-clone as a possible loss if the source does not run pg_replica. Such a server can be restored without
  // changing its timeline, and only the WAL that it has removed would show that.
  const { verdict, parting } = judged;
  if (verdict.kind === "rebuild" && parting && !describeLoss(parting) && source.cluster === null) {
    const isAllowed = isDiscardable(situation, { ...parting, shared: null }, source);
    if (!isAllowed) return waiting(`${verdict.why}, so it cannot show that it has this node's commits`);
  }
  return planOf(situation, judged, source, hostsOf(upstream));
}

/** For the other nodes of a standby cluster. A rewind needs a primary, so its source is the upstream. */
export async function planFromLeader(situation: Situation, leader: Member, upstream: Upstream): Promise<Plan> {
  const source = { ...(await situation.access.inspect(leader.dsn)), name: leader.name };
  // Repeat the `reinit` command's check, because the leader may have changed since.
  const refusal = situation.isRecloneAsked ? whyLeaderNotClonable(situation.state, leader.name, source.history) : null;
  if (refusal !== null) return waiting(refusal, null);
  const judged = await judge(situation, source);
  const { verdict } = judged;
  if (verdict.kind !== "rewind") return planOf(situation, judged, source, hostsOf(upstream), true);
  if (upstream.dsn === null) {
    if (source.history.timeline < (situation.end?.timeline ?? 0)) return waiting(verdict.why);
    return planOf(situation, { ...judged, verdict: { ...verdict, kind: "rebuild" } }, source, [], true);
  }
  // Compare with the upstream, because either this node or the leader may have diverged. If both have, this node keeps
  // its data until the leader is rewound.
  const plan = await planFromUpstream(situation, upstream).catch((error: unknown) => notCompared(null, error));
  if (plan.kind === "rejoin") return plan;
  if (plan.kind !== "follow") return waiting(`${verdict.why}; ${plan.why}`, true);
  const why = `${leader.name} has diverged from the upstream`;
  // Take over as the leader if the upstream has handed over. It then has no primary to rewind from, and only the leader
  // can fetch its last WAL.
  return plan.source.isWritable ? waiting(why) : { kind: "lead", why };
}

/** For a node whose data is from before the cluster's promotion. */
export async function planFromPrimary(situation: Situation, primary: Member): Promise<Plan> {
  const { access, state, token } = situation;
  const source = { ...(await access.inspect(primary.dsn)), name: primary.name };
  if (source.inRecovery || source.history.timeline !== promotionOf(state, token)?.timeline) {
    return waiting(`${primary.name} is no longer the primary`);
  }
  const plan = planOf(situation, await judge(situation, source), source, []);
  if (plan.kind !== "rejoin") return plan;
  const { otherSources: _, ...action } = plan.action;
  return { ...plan, action: { ...action, primary } };
}

interface Judged {
  readonly verdict: HistoryVerdict;
  /** Absent if no WAL was compared. */
  readonly parting?: Parting;
}

async function judge(situation: Situation, source: RemoteServer, hasArchive = false): Promise<Judged> {
  const { access, end, isRecloneAsked, pointedAt, token } = situation;
  if (isRecloneAsked) return { verdict: { kind: "rebuild", why: "an operator asked for a re-clone" } };
  if (situation.whyDamaged !== undefined) return { verdict: { kind: "rebuild", why: situation.whyDamaged } };
  if (end === null) {
    const isCloneOfSource = pointedAt === null || compareTokens(pointedAt, token) === 0;
    return {
      verdict: isCloneOfSource ? { kind: "follow" } : { kind: "rebuild", why: "this node's clone is incomplete" },
    };
  }
  const comparison = await compareWith(access, end, source);
  const verdict = judgeHistory(comparison, hasArchive);
  if (verdict.kind === "follow" && situation.isStuckAtSwitchPoint && source.history.timeline > end.timeline) {
    return { verdict: { kind: "restart", why: `this server has not switched to the timeline of ${source.name}` } };
  }
  return { verdict, parting: comparison };
}

/**
 * True if this node may discard WAL that `source` lacks. After the cluster's promotion it always may, because its own
 * primary's history counts.
 */
function isDiscardable({ state, pointedAt }: Situation, parting: Parting, source: RemoteServer): boolean {
  return state.standby === undefined || mayDiscard(state.standby, pointedAt, parting, source);
}

/** Every rewind and re-clone is planned here, so that none discards WAL unchecked. */
function planOf(
  situation: Situation,
  { verdict, parting }: Judged,
  source: RemoteServer,
  otherSources: NonNullable<RejoinAction["otherSources"]>,
  isLeaderSource = false,
): Plan {
  if (verdict.kind === "follow") return { kind: "follow", source };
  if (verdict.kind === "wait") return waiting(verdict.why);
  const { state, token, end } = situation;
  const { name, dsn, history, startedAt } = source;
  const loss = parting && describeLoss(parting);
  if (loss && !isDiscardable(situation, parting, source))
    return waiting(`${name} lacks ${loss}, and is not known to have lost them in a failover`, isLeaderSource);
  const remedies = {
    restart: "restarting this server",
    rewind: `rewinding from ${name}`,
    rebuild: `re-cloning from ${name}`,
  };
  const action: RejoinAction = {
    type: "rejoin",
    token,
    primary: { name, dsn },
    otherSources: otherSources.filter((other) => other.dsn !== dsn),
    method: verdict.kind,
    timeline: history.timeline,
    ...(state.standby && parting && startedAt && { sourceStartedAt: startedAt }),
    ...(parting?.shared && { sharedTimeline: parting.shared.timeline }),
    ...(verdict.kind === "restart" && end !== null && { unpromotedOn: end.timeline }),
    text: `${verdict.why}; ${remedies[verdict.kind]}${loss ? `, which discards ${loss}` : ""}`,
  };
  return { kind: "rejoin", action, source };
}

function hostsOf({ dsn }: Upstream): Array<Pick<Member, "name" | "dsn">> {
  return dsn === null ? [] : expandHosts(dsn).map((hostDsn) => ({ name: serverName(hostDsn), dsn: hostDsn }));
}

/** @param source null for the upstream */
export function notCompared(source: Member | null, error: unknown): Plan {
  return waiting(`could not compare WAL with ${source?.name ?? "the upstream"}: ${describeError(error)}`, null);
}

export function waiting(why: string, hasDiverged: boolean | null = false): Plan {
  return { kind: "wait", why, hasDiverged };
}
