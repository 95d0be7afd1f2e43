/** Builds the status for users (`NodeView`) and for peers (`Gossip`) from the agent's components. Pure. */

import type { AgentConfig } from "../control/config/agent-config.js";
import { memberViews, primaryPosition } from "../control/diagnosis/view.js";
import { areCommitsStalled, waitView } from "../control/diagnosis/waiting.js";
import { canRecordChoice } from "../control/durability/rules.js";
import { lagLimits } from "../control/failover/lag.js";
import { mayHaveDiverged, mayHoldOwnCommits } from "../control/failover/lineage/divergence.js";
import type { Branch } from "../control/failover/lineage/lineage.js";
import { isPromotionAdvancing, reportedProgress } from "../control/failover/switchover.js";
import { operationsView } from "../control/operations/view.js";
import type { Gossip, PromotionWait, ServerState, SwitchoverProgress } from "../control/peers/gossip.js";
import { type HeardGossip, hear } from "../control/peers/heard.js";
import { type WalSpace, walRoomBytes } from "../control/retention/wal-space.js";
import type { ControlState } from "../control/state/control-state.js";
import type { ScheduledRestart } from "../control/state/planned.js";
import { memberById, nodeName, promotionOf } from "../control/state/queries.js";
import type { Lsn } from "../control/types.js";
import { compareLsn, lsnDifference } from "../control/values/lsn.js";
import type { Token } from "../control/values/token.js";
import { formatToken, tokensEqual } from "../control/values/token.js";
import { lossViews } from "../control/view/losses.js";
import type { MemberView, NodeView } from "../control/view/node-view.js";
import { retentionView } from "../control/view/retention.js";
import { parseConninfo } from "../postgres/client/conninfo.js";
import type { ServerObservation } from "../postgres/observation.js";
import type { SlotsFound } from "../postgres/replication/logical-slots.js";
import type { NodeId, Status } from "../raft/types.js";
import { modeOf } from "./runtime/mode.js";
import { standbyClusterView } from "./standby-cluster/view.js";

/** Set by the bundle from package.json. */
export const agentVersion: string = (globalThis as { PG_REPLICA_VERSION?: string }).PG_REPLICA_VERSION ?? "development";

export interface ViewSources {
  readonly config: AgentConfig;
  readonly selfId: NodeId;
  readonly raft: Status;
  readonly state: ControlState;
  readonly gossip: HeardGossip;
  readonly observation: ServerObservation | null;
  /** Undefined until this agent has pointed the server at a node. */
  readonly upstream?: string | undefined;
  /** Present in a standby cluster. */
  readonly tracking?: {
    readonly source: string | null;
    readonly upstreamLsn: Lsn | undefined;
    readonly upstreamLost?: boolean;
    readonly diverged: boolean;
  } | null;
  readonly lineage: Pick<Branch, "pointedAt" | "promotedUnder">;
  readonly checked: Pick<Gossip, "readiness" | "facts">;
  readonly configStatus?: Gossip["config"];
  readonly oldestLsn: Lsn | null;
  readonly slots: SlotsFound;
  readonly serverGone: boolean;
  /** True if this node is no longer a member. */
  readonly removed: boolean;
  readonly leaving: boolean;
  readonly stopping?: boolean;
  readonly stopsFor?: Gossip["stopsFor"];
  readonly shutdownAdvancedAtMs?: number | undefined;
  readonly restartWaitMs?: number;
  readonly scheduledRestart?: ScheduledRestart | null;
  readonly replacedPrograms?: readonly string[];
  readonly rejoining: boolean;
  readonly rejoinGivenUp?: boolean;
  readonly wantsCopy?: boolean;
  readonly isReceiverStuck?: boolean;
  /** Null if unknown. */
  readonly rejoinPercent: number | null;
  /** What the leader is waiting for. Empty if there is nothing, and on followers. */
  readonly waitingFor: string;
  readonly commitsWait: boolean;
  readonly switchover?: SwitchoverProgress | null;
  readonly promotionWait?: PromotionWait | null;
  readonly task?: string | null;
  readonly mayBeOutdated?: boolean;
  readonly held?: Pick<Gossip, "held" | "stagedFor" | "restartWaitMs">;
  readonly features?:
    | { gossip(): Partial<Gossip>; view(state: ControlState, gossip: HeardGossip, wallMs: number): Partial<NodeView> }
    | undefined;
  readonly lease: { readonly token: Token | null; readonly remainingMs: number; readonly open: boolean };
  /** The time since this node last knew a Raft leader. */
  readonly leaderSeenAgoMs: number;
  readonly uncommittedForMs?: number;
  readonly hasSeenLeader?: boolean;
  readonly loopAgeMs: number;
  readonly loopLagMs: number;
  readonly longestStallMs: number;
  readonly unfit: string | null;
  readonly incomplete?: boolean;
  readonly walSpace: WalSpace | null;
  readonly certificateEndMs: number | null;
  /** `Gossip.endOf` and the local server's final WAL position. */
  readonly exitNotice: { readonly token: Token | null; readonly lsn: Lsn | null };
  /** Returns why a member is not connected, or null if it is connected or the cause is unknown. */
  readonly connectionFailure: (id: NodeId) => string | null;
  readonly credentialsDiffer: (id: NodeId) => boolean;
  readonly startedAgoMs: number;
  readonly nowMs: number;
  readonly wallMs: number;
}

export function buildGossip(sources: ViewSources): Gossip {
  const { observation, lease, replacedPrograms = [] } = sources;
  return {
    id: sources.selfId,
    name: sources.config.nodeId,
    atMs: sources.wallMs,
    agentVersion,
    role: serverRole(sources),
    state: serverState(sources),
    timeline: observation?.timeline ?? null,
    receiveLsn: observation?.receiveLsn ?? null,
    replayLsn: observation?.replayLsn ?? null,
    writeLsn: sources.exitNotice.lsn ?? observation?.writeLsn ?? null,
    oldestLsn: sources.oldestLsn,
    token: observation?.markerToken ?? null,
    upstream:
      observation?.receiver?.status === "streaming" || observation?.startup?.isFollowing ? upstreamName(sources) : null,
    pendingRestart: (observation?.pendingSettings ?? []).length > 0 || replacedPrograms.length > 0,
    pendingSettings: (observation?.pendingSettings ?? []).slice(0, maxPendingSettings),
    mustRestart: (observation?.lowerThanPrimary ?? []).length > 0,
    applied: sources.raft.applied,
    lease:
      lease.token === null || lease.remainingMs === 0 ? null : { token: lease.token, remainingMs: lease.remainingMs },
    endOf: sources.exitNotice.token,
    failoverSlots: sources.slots.hasFailoverSlots,
    waitingFor: sources.waitingFor,
    collations: observation?.collations ?? {},
    walRoomBytes: sources.walSpace === null ? null : walRoomBytes(sources.walSpace),
    // Optional fields come last, because V8 adds every field that follows a spread by a slow path.
    ...commitPosition(observation),
    ...(sources.tracking?.upstreamLsn && { upstreamLsn: sources.tracking.upstreamLsn }),
    ...(observation?.inRecovery && observation.readsArchive && { readsArchive: true }),
    ...(sources.tracking?.upstreamLost && { upstreamLost: true }),
    ...(sources.tracking?.diverged && { diverged: true }),
    ...(replacedPrograms.length > 0 && { replacedPrograms }),
    ...(modeOf(sources.config).hasServer && { serverVersion: versionText(sources.config.server.versionNum) }),
    ...(sources.wantsCopy && { wantsCopy: true }),
    ...(sources.isReceiverStuck && { isReceiverStuck: true }),
    ...(sources.stopping ? { stopping: true } : {}),
    ...(sources.stopsFor && { stopsFor: sources.stopsFor }),
    ...(sources.restartWaitMs ? { restartWaitMs: sources.restartWaitMs } : {}),
    ...(sources.scheduledRestart ? { scheduledRestart: sources.scheduledRestart } : {}),
    ...(sources.slots.foreign.length === 0 ? {} : { foreignSlots: sources.slots.foreign.slice(0, maxForeignSlots) }),
    // Without a server, the agent's copy of this setting may be stale.
    ...(sources.rejoining || sources.serverGone ? {} : { synchronous: sources.config.synchronous }),
    ...(sources.waitingFor !== "" && { commitsWait: sources.commitsWait }),
    ...(areCommitsStalled(observation?.oldestCommitWaitMs) && { commitsStalled: true }),
    ...(sources.switchover && { switchover: sources.switchover }),
    ...(sources.promotionWait && { promotionWait: sources.promotionWait }),
    ...(sources.task && { task: sources.task }),
    ...(sources.state.generation && { generation: sources.state.generation.token }),
    ...sources.held,
    ...sources.features?.gossip(),
    ...sources.checked,
    ...(sources.configStatus && { config: sources.configStatus }),
    ...(sources.rejoinPercent === null ? {} : { rejoinPercent: sources.rejoinPercent }),
  };
}

export function buildView(sources: ViewSources): NodeView {
  const { config, raft, state, observation, lease } = sources;
  const own: Gossip = buildGossip(sources);
  const gossip = new Map(sources.gossip);
  gossip.set(sources.selfId, hear(own, sources.selfId, gossip, sources.nowMs));
  const writable = lease.open && lease.remainingMs > 0 && observation?.inRecovery === false;
  const primaryLsn = primaryPosition(state, gossip, sources.nowMs);
  const switchover = reportedProgress({ state, gossip, now: sources.nowMs });
  const nameOf = (id: NodeId) => state.members.find((member) => member.id === id)?.name ?? null;
  return {
    clusterId: state.clusterId === "" ? null : state.clusterId,
    ...(state.config && { configVersion: state.config.version }),
    ...(state.config?.document.name === undefined ? {} : { clusterName: state.config.document.name }),
    systemIdentifier: state.systemIdentifier === "" ? config.server.systemIdentifier : state.systemIdentifier,
    ...(state.generation && { generation: { number: state.generation.number, serverMajor: state.serverMajor } }),
    ...(state.stop && { isStopped: true }),
    self: {
      id: sources.selfId,
      name: config.nodeId,
      role: own.role,
      state: own.state,
      raftRole: raftRole(raft),
      term: raft.term,
      timeline: own.timeline,
      receiveLsn: own.receiveLsn,
      replayLsn: own.replayLsn,
      flushLsn: observation?.flushLsn ?? null,
      lagBytes: own.role === "primary" ? 0 : difference(primaryLsn, own.replayLsn),
      lagSeconds: state.standby && primaryLsn === null ? lastCommitAge(sources) : (observation?.lagSeconds ?? null),
      ...(observation?.replayedCommitAtMs ? { replayedCommitAtMs: observation.replayedCommitAtMs } : {}),
      ...(sources.hasSeenLeader && { leaderSeenAtMs: sources.wallMs - sources.leaderSeenAgoMs }),
      serverVersion: modeOf(config).hasData ? versionText(config.server.versionNum) : null,
      serverVersionNum: modeOf(config).hasData ? config.server.versionNum : null,
      ...(sources.rejoinGivenUp === true ? { rejoinGivenUp: true } : {}),
      postmasterStartTime: observation?.postmasterStartTime ?? null,
      ...(observation?.startup && { startupLsn: observation.startup.replayLsn }),
      ...(sources.shutdownAdvancedAtMs && { shutdownAdvancedAtMs: sources.shutdownAdvancedAtMs }),
      pendingRestart: own.pendingRestart,
      replayPaused: observation?.replayPaused ?? false,
      ...(observation?.inRecovery && observation.replayDelayMs ? { replayDelayMs: observation.replayDelayMs } : {}),
      diverged: own.role === "standby" && isDiverged(sources, own),
      ...(sources.incomplete && { incomplete: true }),
      ...(sources.mayBeOutdated && { mayBeOutdated: true }),
      writable,
      leaseRemainingMs: lease.token === null ? null : lease.remainingMs,
      ...(observation?.lapses && { lapses: observation.lapses }),
      token: own.token,
      tags: memberById(state, sources.selfId)?.tags.delayed ? { ...config.tags, nofailover: true } : config.tags,
      ...lagLimits(config),
      loopAgeMs: sources.loopAgeMs,
      loopLagMs: sources.loopLagMs,
      longestStallMs: sources.longestStallMs,
      unfit: sources.unfit,
      walFreeBytes: sources.walSpace?.freeBytes ?? null,
      certificateEndMs: sources.certificateEndMs,
    },
    leader: raft.leader === 0 ? null : nameOf(raft.leader),
    primary: holderName(state),
    ...standbyClusterView(state),
    token: state.current,
    phase: state.phase.kind,
    ...durabilityView(state),
    ...policiesView(state),
    paused: state.paused,
    scheduled: scheduledView(state),
    ...waitView(state, gossip, raft.leader, sources.nowMs),
    ...(switchover === null ? {} : { switchover }),
    ...(isPromotionAdvancing({ state, gossip, now: sources.nowMs }) && { promotionAdvances: true }),
    ...operationsView(state, sources.wallMs),
    ...sources.features?.view(state, gossip, sources.wallMs),
    ...retentionView(state),
    ...(state.protocol !== undefined && { protocol: state.protocol }),
    quorum:
      raft.leader !== 0 && sources.leaderSeenAgoMs <= (state.leaseMs > 0 ? state.leaseMs : config.failoverTimeoutMs),
    ...(state.leaseMs > 0 && (sources.uncommittedForMs ?? 0) > state.leaseMs && { commitStalled: true }),
    leaseMs: state.leaseMs,
    commit: raft.commit,
    applied: raft.applied,
    members: memberViews(state, raft, gossip, sources.nowMs)
      .map(withServerAddress)
      .map((member) => withLinks(member, sources)),
    history: state.history,
    losses: lossViews(state, sources.wallMs),
    forks: state.promotions.flatMap(({ token, timeline, forkLsn }) =>
      timeline === null || forkLsn === null ? [] : [{ token, timeline, forkLsn }],
    ),
    version: agentVersion,
  };
}

/** In seconds. To be level with a standby leader that is cut off says nothing about the lag. */
function lastCommitAge({ observation, wallMs }: ViewSources): number | null {
  return observation?.replayedCommitAtMs ? Math.max(0, wallMs - observation.replayedCommitAtMs) / 1000 : null;
}

function upstreamName({ tracking, upstream, state }: ViewSources): string | null {
  return tracking ? tracking.source : (upstream ?? holderName(state));
}

function isDiverged({ state, lineage, tracking }: ViewSources, { token, replayLsn, timeline }: Gossip): boolean {
  if (tracking) return tracking.diverged || mayHoldOwnCommits(state, lineage.pointedAt);
  const { pointedAt, promotedUnder } = lineage;
  return mayHaveDiverged(state, { marker: token, pointedAt, promotedUnder, replayLsn, timeline });
}

function durabilityView(
  state: ControlState,
): Pick<NodeView, "synchronous" | "awaitsQuorumMode" | "lacksChosenMode" | "syncSet"> {
  const { mode, inForce, members, acks, target } = state.durability;
  const syncSet = { members, acks, ...(target && { isChanging: true }) };
  if (inForce !== null) return { synchronous: "quorum", syncSet };
  if (mode === "quorum") return { synchronous: "async", awaitsQuorumMode: true };
  return { synchronous: "async", ...(canRecordChoice(state) && { lacksChosenMode: true }) };
}

function policiesView({ config }: ControlState): Pick<NodeView, "policies"> {
  const { sites, quorum } = config?.document ?? {};
  return sites || quorum ? { policies: { ...(sites && { sites }), ...(quorum && { quorum }) } } : {};
}

function scheduledView(state: ControlState): NodeView["scheduled"] {
  const { scheduled } = state;
  if (scheduled === undefined) return null;
  const { from, target, dueMs } = scheduled;
  const holder = promotionOf(state, from)?.holder;
  return {
    atMs: dueMs,
    from: holder === undefined ? formatToken(from) : nodeName(state, holder),
    to: target === null ? null : nodeName(state, target),
  };
}

function withLinks(member: MemberView, { connectionFailure, credentialsDiffer, gossip }: ViewSources): MemberView {
  const failure = member.state === "unreachable" ? connectionFailure(member.id) : null;
  const unheard = gossip.get(member.id)?.gossip.unheard ?? [];
  return {
    ...member,
    ...(failure !== null && { connectionFailure: failure, credentialsDiffer: credentialsDiffer(member.id) }),
    ...(unheard.length > 0 && { unheard }),
  };
}

/** Shows the PostgreSQL host and port, which users connect to. A witness keeps its agent's address. */
function withServerAddress(member: MemberView): MemberView {
  if (member.role === "witness") return member;
  const parameters = parseConninfo(member.dsn);
  return {
    ...member,
    host: parameters.get("host") ?? member.host,
    port: Number(parameters.get("port") ?? defaultServerPort),
  };
}

const defaultServerPort = 5432;

/** Limits on the number of names reported. The full lists are available on the server. */
const maxPendingSettings = 32;
const maxForeignSlots = 32;

function commitPosition(observation: ViewSources["observation"]): Pick<Gossip, "commitLsn" | "isCommitFlushed"> {
  const { commitLsn, flushLsn } = observation ?? {};
  if (commitLsn === undefined) return {};
  return flushLsn && compareLsn(commitLsn, flushLsn) <= 0 ? { commitLsn, isCommitFlushed: true } : { commitLsn };
}

function serverRole(sources: ViewSources): Gossip["role"] {
  const { observation, lease, state } = sources;
  if (sources.serverGone || observation === null || !observation.reachable) return "stopped";
  if (observation.inRecovery === true) {
    const phase = state.phase;
    const promoting = (phase.kind === "promoted" || phase.kind === "granted") && phase.holder === sources.selfId;
    return promoting ? "promoting" : "standby";
  }
  const holds = lease.token !== null && state.current !== null && tokensEqual(lease.token, state.current);
  if (!holds) return "stopped";
  return lease.open ? "primary" : "promoting";
}

function serverState(sources: ViewSources): ServerState {
  const { observation } = sources;
  if (!modeOf(sources.config).hasData) return sources.removed ? "removed" : "running";
  if (sources.rejoining) return "rejoining";
  if (sources.serverGone) return "stopped";
  if (sources.leaving) return "stopping";
  if (observation === null) return "starting";
  if (!observation.reachable) return sources.startedAgoMs < 10_000 ? "starting" : "unreachable";
  if (observation.inRecovery === false) return serverRole(sources) === "promoting" ? "promoting" : "running";
  if (observation.receiver?.status === "streaming") return "streaming";
  return sources.removed ? "removed" : "in recovery";
}

function raftRole(raft: Status): string {
  // A removed node may never receive the configuration that omits it.
  if (raft.removedAt > 0) return "none";
  if (raft.role !== "follower") return raft.role;
  if (raft.config.voters.includes(raft.id)) return "follower";
  return raft.config.learners.includes(raft.id) ? "learner" : "none";
}

function holderName(state: ControlState): string | null {
  const { phase, lastGranted } = state;
  const holder = phase.kind === "promoted" || phase.kind === "granted" ? phase.holder : lastGranted?.holder;
  return state.members.find((member) => member.id === holder)?.name ?? null;
}

function difference(ahead: Lsn | null, behind: Lsn | null): number | null {
  return ahead === null || behind === null ? null : Math.max(0, lsnDifference(ahead, behind));
}

/** 150018 -> "15.18". */
function versionText(versionNum: number): string {
  return `${Math.floor(versionNum / 10_000)}.${versionNum % 10_000}`;
}
