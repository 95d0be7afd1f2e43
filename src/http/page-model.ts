/** The compact, stable form of the view that the status page receives. */

import { type Diagnosis, diagnose } from "../control/diagnosis/diagnosis.js";
import { failoverOutlook } from "../control/diagnosis/outlook.js";
import {
  type DoctorVerdict,
  groupByCause,
  type Problem,
  verdictsOf,
  writesVerdict,
} from "../control/diagnosis/problems.js";
import { whyFailoverIsBlocked } from "../control/diagnosis/waiting.js";
import type { HistoryEntry } from "../control/state/control-state.js";
import { formatToken } from "../control/values/token.js";
import { describeSingleCopy, singleCopy } from "../control/view/copies.js";
import type { MemberView, NodeView } from "../control/view/node-view.js";
import { withAlignedPositions } from "../control/view/positions.js";
import { describeUpstream, standbyLeaderOf, whyNoQuorum, whyNotPromoted } from "../control/view/progress.js";
import { differingVersions } from "../control/view/versions.js";
import { doctorHint } from "./anonymous/findings.js";
import type { PageCards } from "./features.js";
import { httpFeatures } from "./features.js";
import { isWritablePrimary, patroniTags } from "./health.js";
import { type OperationBody, operationBody } from "./operation-body.js";
import { type PageArchive, type PageSlot, pageArchive, pageSlots } from "./page-retention.js";

export interface PageMember {
  readonly name: string;
  readonly site: string | null;
  readonly host: string;
  readonly port: number;
  readonly role: MemberView["role"];
  readonly isStandbyLeader?: boolean;
  readonly raftRole: MemberView["raftRole"];
  readonly state: MemberView["state"];
  readonly timeline: number | null;
  readonly lsn: string | null;
  readonly lagBytes: number | null;
  readonly syncState: MemberView["syncState"];
  readonly upstream: string | null;
  readonly lastSeenMs: number | null;
  readonly pendingRestart: boolean;
  /** Present if the members run different versions. */
  readonly versions?: string;
  /** The time of a scheduled restart. */
  readonly restartAtMs?: number;
  readonly rejoinPercent?: number;
  /** What a step of an operation is doing on this member. */
  readonly task?: string;
  /** True if the member can be promoted. */
  readonly electable: boolean;
  readonly maintenance: boolean;
  /** As in `MemberView`. */
  readonly planned?: string;
  readonly tags: readonly string[];
  /** The origin of the member's HTTP endpoint: http://host:port. */
  readonly origin: string | null;
}

export interface PageProblem
  extends Pick<Problem, "level" | "fixes" | "effects">,
    Pick<Diagnosis, "node" | "problem"> {}

export interface PageReadiness {
  readonly ready: boolean;
  /** Without their subjects, which can name a database, a parameter or a file. */
  readonly findings: ReadonlyArray<Omit<Diagnosis, "subject" | "part_of">>;
  readonly verdicts: readonly DoctorVerdict[];
  readonly problems: readonly PageProblem[];
  /** The line that precedes the verdicts while the primary accepts writes. */
  readonly writes?: string;
  /** Says that commits have only one copy, if that was chosen. Otherwise a verdict says it. */
  readonly note?: string;
}

/**
 * During a rolling upgrade, a page can reconnect to a node of the previous or the next release. So the page must
 * work without a field that this release adds, and a field that the previous release's page reads must stay.
 */
export interface PageState extends PageCards {
  /** The wall-clock time on the reporting node. */
  readonly atMs: number;
  /** The reporting node. */
  readonly node: string;
  readonly cluster: string | null;
  readonly name: string | null;
  readonly primary: string | null;
  /** In a standby cluster, a description of what it follows. */
  readonly upstream?: string;
  readonly leader: string | null;
  readonly token: string | null;
  readonly term: number;
  readonly phase: NodeView["phase"];
  readonly synchronous: NodeView["synchronous"];
  /** As in `NodeView`. */
  readonly awaitsQuorumMode?: true;
  readonly paused: boolean;
  readonly quorum: boolean;
  /** Follows the node's name. Present only without `quorum`. */
  readonly whyNoQuorum?: string;
  readonly leaseMs: number;
  /** The time left on the primary's lease, as far as this node knows. */
  readonly leaseRemainingMs: number | null;
  /** True if a primary reports that it accepts writes. */
  readonly writable: boolean;
  readonly members: readonly PageMember[];
  readonly readiness: PageReadiness;
  /** The newest operation, if any. */
  readonly operation?: OperationBody;
  /** True while that operation has stopped the cluster. */
  readonly isStopped?: boolean;
  /** As in `NodeView`. */
  readonly planned?: string;
  /** The step at which a switchover is. */
  readonly switchover?: string;
  /** What a failover waits for, once it has stopped advancing. */
  readonly blocked?: string;
  readonly scheduled?: NonNullable<NodeView["scheduled"]>;
  readonly slots: readonly PageSlot[];
  /** Null if the primary does not archive. */
  readonly archive: PageArchive | null;
  /** True if this endpoint accepts authenticated changes. */
  readonly takesChanges: boolean;
}

/** The values that never stand still: clocks and WAL positions. Even an idle primary writes WAL, to check its health. */
export interface PageHeartbeat extends Pick<PageState, "atMs" | "leaseRemainingMs" | "archive"> {
  /** In the order of the state's members. */
  readonly members: ReadonlyArray<Pick<PageMember, "lsn" | "lagBytes" | "lastSeenMs">>;
  /** In the order of the state's slots. */
  readonly retainedBytes: ReadonlyArray<PageSlot["retainedBytes"]>;
}

export interface PageEvent {
  readonly index: number;
  readonly atMs: number;
  readonly kind: string;
  readonly token: string | null;
  readonly node: string | null;
  readonly text: string;
  /** True for the notice that writes were interrupted without a change of primary. */
  readonly isOutage?: true;
}

const shownEvents = 100;

/** As in /config, access rules are hidden from every reader. */
function withoutRules(member: MemberView): MemberView {
  const findings = member.findings?.map((finding) =>
    finding.publicProblem === undefined ? finding : { ...finding, problem: finding.publicProblem, fix: doctorHint },
  );
  return { ...member, ...(findings && { findings }) };
}

export function pageState(fullView: NodeView, takesChanges: boolean, nowMs: number = Date.now()): PageState {
  const view = { ...fullView, members: fullView.members.map(withoutRules) };
  const primary = view.members.find((member) => member.role === "primary");
  const own = view.self.name === primary?.name;
  const findings = diagnose(view);
  const operation = view.operations?.at(-1);
  const blocked = whyFailoverIsBlocked(view, nowMs);
  return {
    atMs: nowMs,
    node: view.self.name,
    cluster: view.clusterId,
    name: view.clusterName ?? null,
    primary: view.primary,
    ...(view.standbyCluster && { upstream: describeUpstream(view) }),
    leader: view.leader,
    token: view.token === null ? null : formatToken(view.token),
    term: view.self.term,
    phase: view.phase,
    synchronous: view.synchronous,
    ...(view.awaitsQuorumMode && { awaitsQuorumMode: true }),
    paused: view.paused,
    quorum: view.quorum,
    ...(!view.quorum && { whyNoQuorum: whyNoQuorum(view) }),
    leaseMs: view.leaseMs,
    leaseRemainingMs: own ? view.self.leaseRemainingMs : (primary?.leaseRemainingMs ?? null),
    // A node reports itself as primary only while its lease is open.
    writable: own ? isWritablePrimary(view) : primary !== undefined && (primary.leaseRemainingMs ?? 0) > 0,
    members: withAlignedPositions(view).map((member) => ({
      ...pageMember(member, view.members),
      ...(member.id === standbyLeaderOf(view)?.id && { isStandbyLeader: true }),
    })),
    readiness: pageReadiness(view, findings),
    ...(operation && { operation: operationBody(operation) }),
    ...(view.isStopped && { isStopped: true }),
    ...(view.planned !== undefined && { planned: view.planned }),
    ...(view.switchover !== undefined && { switchover: view.switchover }),
    ...(blocked !== null && { blocked }),
    ...(view.scheduled && { scheduled: view.scheduled }),
    slots: pageSlots(view, findings),
    archive: pageArchive(view, findings),
    ...httpFeatures.merge((feature) => feature.cards?.(view)),
    takesChanges,
  };
}

export function splitHeartbeat({ atMs, leaseRemainingMs, archive, members, slots, ...others }: PageState) {
  const heartbeat: PageHeartbeat = {
    atMs,
    leaseRemainingMs,
    archive,
    members: members.map(({ lsn, lagBytes, lastSeenMs }) => ({ lsn, lagBytes, lastSeenMs })),
    retainedBytes: slots.map(({ retainedBytes }) => retainedBytes),
  };
  const rest = {
    ...others,
    members: members.map((member) => ({ ...member, lsn: null, lagBytes: null, lastSeenMs: null })),
    slots: slots.map((slot) => ({ ...slot, retainedBytes: null })),
  };
  return { heartbeat, rest };
}

function pageReadiness(view: NodeView, findings: readonly Diagnosis[]): PageReadiness {
  const outlook = failoverOutlook(view);
  const problems = groupByCause(findings);
  const writes = writesVerdict(view, outlook, problems);
  const single = singleCopy(view);
  return {
    ready: outlook.ready,
    findings: findings.map(({ node, check, level, blocks, problem, fix }) => ({
      node,
      check,
      level,
      blocks,
      problem,
      fix,
    })),
    verdicts: verdictsOf(view, outlook, problems),
    ...(writes && { writes: writes.text }),
    ...(single?.isChosen && { note: describeSingleCopy(single) }),
    problems: problems.map(({ level, cause: { node, problem }, fixes, effects }) => ({
      level,
      node,
      problem,
      fixes,
      effects,
    })),
  };
}

function pageMember(member: MemberView, members: readonly MemberView[]): PageMember {
  const versions = differingVersions(member, members);
  const maintenance = member.maintenance !== undefined;
  const tags = Object.entries({ maintenance, ...patroniTags(member.tags) }).flatMap(([name, value]) => {
    if (value === true) return [name];
    return value !== false && value !== 100 ? [`${name}=${value}`] : [];
  });
  return {
    name: member.name,
    site: member.tags.site ?? null,
    host: member.host,
    port: member.port,
    role: member.role,
    raftRole: member.raftRole,
    state: member.state,
    timeline: member.timeline,
    lsn: member.lsn,
    lagBytes: member.lagBytes,
    syncState: member.syncState,
    upstream: member.upstream,
    lastSeenMs: member.lastSeenMs,
    pendingRestart: member.pendingRestart,
    ...(versions !== "" && { versions }),
    ...(member.scheduledRestart && { restartAtMs: member.scheduledRestart.dueMs }),
    ...(member.rejoinPercent !== undefined && { rejoinPercent: member.rejoinPercent }),
    ...(member.task !== undefined && { task: member.task }),
    electable: whyNotPromoted(member) === null,
    maintenance,
    ...(member.planned !== undefined && { planned: member.planned }),
    tags,
    origin: memberOrigin(member),
  };
}

/** Returns the origin only if it is safe to put in a header, because another node supplied it. */
export function memberOrigin(member: MemberView): string | null {
  const match = /^(https?:\/\/(?:[a-z0-9.-]+|\[[0-9a-f:.]+\]):\d{1,5})\/patroni$/i.exec(member.apiUrl ?? "");
  return match?.[1]?.toLowerCase() ?? null;
}

/** The newest entries, oldest first. */
export function pageEvents(history: readonly HistoryEntry[]): PageEvent[] {
  return history.slice(-shownEvents).map((entry) => ({
    index: entry.index,
    atMs: entry.atMs,
    kind: entry.kind,
    token: entry.token === null ? null : formatToken(entry.token),
    node: entry.node,
    text: entry.text,
    ...(entry.fact?.kind === "outage" && { isOutage: true }),
  }));
}
