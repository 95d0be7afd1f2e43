/** The rules that depend on what the upstream's servers report: which one to follow, its slot, and when to promote. */
import * as v from "valibot";
import type { Millis } from "../../raft/types.js";
import type { HeardGossip } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import { isElectable } from "../state/queries.js";
import { type UpstreamFailover, upstreamFailoverSchema } from "../state/standby.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn, formatLsn, parseLsn } from "../values/lsn.js";
import { byOrder } from "../values/order.js";
import * as s from "../values/schema.js";
import type { Token } from "../values/token.js";
import { tokensEqual } from "../values/token.js";
import { whyReplaced } from "./consent.js";
import { comparePoints, isOnHistory, type WalHistory, type WalPoint } from "./history.js";
import { offerReportSchema, offersTo, type Successor } from "./offer.js";

const canonicalLsn = v.pipe(
  s.lsn,
  v.transform((lsn) => formatLsn(parseLsn(lsn))),
);

/** The result of `pg_replica.cluster_role()`. Any role with pg_monitor can read it, so it holds no secret. */
export const clusterRoleSchema = s.openObject({
  ...offerReportSchema.entries,
  role: v.picklist(["primary", "standby"]),
  /** The cluster's current token. */
  token: s.optional(s.token),
  generation: s.optional(s.integer(1)),
  failovers: s.optional(s.list(upstreamFailoverSchema)),
  hasMajority: s.optional(v.boolean()),
  /** Why a standby cluster could not complete a planned promotion now. */
  whyNotPromotable: s.optional(s.text),
  /** Null unless a standby leader is running. */
  standbyLeader: v.nullable(
    s.openObject({ name: s.name, timeline: s.integer(1), lsn: canonicalLsn, streaming: v.boolean() }),
  ),
});
export type ClusterRole = s.Infer<typeof clusterRoleSchema>;

/** The short form of `RemoteServer`, which costs fewer round trips. */
export interface RemoteRole {
  /** host:port */
  readonly name: string;
  readonly inRecovery: boolean;
  /** Null unless the server runs pg_replica and its agent has answered. */
  readonly cluster: ClusterRole | null;
  /** True if the server runs pg_replica, but its agent did not answer. */
  readonly isAgentSilent?: boolean;
}

/** A server accepted the login but then did not answer, so it is known to be running. */
export class NoAnswerError extends Error {}

export interface RemoteServer extends RemoteRole {
  /** Names only this server. */
  readonly dsn: string;
  readonly systemIdentifier: string;
  readonly major: number;
  /** Absent if no index depends on it. */
  readonly architecture?: string;
  /** False in recovery, and for a pg_replica primary without an open lease. */
  readonly isWritable: boolean;
  /** True if synchronous_standby_names contains `*`, which matches every receiver. */
  readonly waitsForAnyStandby: boolean;
  readonly history: WalHistory;
  /** Where this server's timeline begins, if it is known to have been promoted in a failover rather than a restore. */
  readonly failover?: UpstreamFailover;
  /** Changes with each start of the server. */
  readonly startedAt?: string;
  /** The start of the oldest WAL segment. */
  readonly oldestLsn: Lsn;
}

/** Returns why a server of the upstream must not be followed whatever its role, or null. */
export function whyUnfit(
  { systemIdentifier, clusterId }: Pick<ControlState, "systemIdentifier" | "clusterId">,
  server: RemoteServer,
): string | null {
  if (server.systemIdentifier !== systemIdentifier) {
    return `it holds another database: its system identifier is ${server.systemIdentifier}, not ${systemIdentifier}`;
  }
  if (server.cluster?.clusterId === clusterId) return "it belongs to this cluster";
  if (!server.waitsForAnyStandby) return null;
  return "its synchronous_standby_names contains *, so this cluster would count as a synchronous standby";
}

/** Returns why the standby leader must not follow this server now, or null. */
export function whyNoSource(state: ControlState, server: RemoteServer): string | null {
  const { isWritable, history } = server;
  const unfit = whyUnfit(state, server) ?? whyReplaced(state.standby, server.cluster);
  if (unfit !== null) return unfit;
  // A cluster that has handed over to this one has no primary, but its nodes can supply the last WAL.
  const hasLastWal = offersTo(state, [server]).some(({ timeline }) => timeline === history.timeline);
  // Otherwise follow only a writable server, because a fenced one may have WAL that its cluster has abandoned.
  if (!isWritable && !hasLastWal) return "it is not a writable primary";
  // Never go back to an older timeline. A replaced primary that nothing fences must not cost this cluster the WAL of
  // its successor.
  const followed = state.standby?.timeline ?? 0;
  return history.timeline < followed ? `it is on timeline ${history.timeline}, which ${followed} has replaced` : null;
}

/** Chooses the server that the standby leader follows. */
export function chooseSource(state: ControlState, servers: readonly RemoteServer[]): RemoteServer | undefined {
  // Rank last a server that is past its cluster's offer. A demotion ends its timeline, so that server has an abandoned
  // timeline with the same number.
  const isPastOffer = (server: RemoteServer) =>
    offersTo(state, [server]).some((offer) => comparePoints(server.history, offer) > 0);
  const standingOf = (server: RemoteServer) =>
    server.isWritable ? "writable" : isPastOffer(server) ? "abandoned" : "read-only";
  const byStanding = byOrder("writable", "read-only", "abandoned");
  return servers
    .filter((server) => whyNoSource(state, server) === null)
    .sort((a, b) => byStanding(standingOf(a), standingOf(b)) || comparePoints(b.history, a.history))[0];
}

/**
 * True if a receiver may reconnect to its source without a new comparison. A server that has been down, or has changed its
 * role or timeline, may have been rewound.
 *
 * @param now null if the server does not answer
 */
export function isAsCompared(compared: RemoteServer, now: RemoteServer | null): boolean {
  return now?.inRecovery === compared.inRecovery && now.history.timeline === compared.history.timeline;
}

/** Returns why no node may be re-cloned from the standby leader, or null. It may hold the only copy of a commit. */
export function whyLeaderNotClonable({ standby }: ControlState, name: string, point: WalPoint): string | null {
  const lacksWal = standby?.handedOver !== undefined && comparePoints(point, standby.handedOver) < 0;
  return lacksWal ? `the standby leader ${name} lacks WAL that this cluster wrote before its demotion` : null;
}

/** How often a streaming leader checks the upstream and advances its slot. */
export const surveyEveryMs = 5000;

/** After this long, a silent node no longer holds back the upstream's WAL. */
const silentLimitMs = 300_000;

/**
 * True if the member is or could become the standby leader. Maintenance is ignored, because it is temporary. The leader
 * always counts, because it keeps its role whatever its tags if no other node can take it.
 */
function mayLead({ standby }: ControlState, { maintenance: _, ...member }: Member): boolean {
  return member.id === standby?.leader || isElectable(member);
}

/**
 * The position to which the slot on the upstream may advance: that of the last node that is or could become the standby leader.
 * Streaming through the slot would move it to the leader's own position, past WAL that a successor needs. Returns null while
 * such a node has not reported or needs a rewind.
 *
 * @param listeningForMs how long this agent has been receiving gossip
 */
export function slotPosition(
  input: { readonly state: ControlState; readonly gossip: HeardGossip; readonly now: Millis },
  source: WalHistory,
  listeningForMs: Millis,
): Lsn | null {
  let position = source.lsn;
  for (const { id } of input.state.members.filter((member) => mayLead(input.state, member))) {
    const heard = input.gossip.get(id);
    const { timeline = null, replayLsn: lsn = null } = heard?.gossip ?? {};
    const silentMs = heard?.positionAtMs === undefined ? listeningForMs : input.now - heard.positionAtMs;
    if (silentMs > silentLimitMs && heard?.gossip.state !== "rejoining") continue;
    if (timeline === null || lsn === null || !isOnHistory({ timeline, lsn }, source)) return null;
    if (compareLsn(lsn, position) < 0) position = lsn;
  }
  return position;
}

/** A node's replayed position, with the marker that is in its data. */
export interface Replayed extends WalPoint {
  readonly marker: Token | null;
}

/**
 * `proven`: the upstream's log has handed over to this cluster, so it grants no more leases, and the node has all its WAL.
 * `writable`: a second primary would split the database. `replaying` and `upstream-silent` are temporary. `unproven`: only an
 * operator can decide.
 */
export type PromotionProof =
  | { readonly kind: "proven"; readonly from: string; readonly slot: string }
  | { readonly kind: "writable" | "replaying" | "upstream-silent" | "unproven"; readonly why: string };

export function judgePromotion(state: Successor, own: Replayed, servers: readonly RemoteRole[]): PromotionProof {
  const primary = servers.find(({ inRecovery }) => !inRecovery);
  if (primary !== undefined) return { kind: "writable", why: `the upstream still has a primary at ${primary.name}` };
  const offers = offersTo(state, servers);
  const met = offers.filter(
    ({ token, timeline, lsn }) =>
      tokensEqual(own.marker, token) && own.timeline === timeline && compareLsn(own.lsn, lsn) >= 0,
  );
  const proof = met.find(({ isConfirmed }) => isConfirmed);
  if (proof !== undefined) return { kind: "proven", from: proof.from, slot: proof.slot };
  const [open] = offers.filter((offer) => comparePoints(own, offer) < 0);
  if (open !== undefined) {
    return { kind: "replaying", why: `WAL is replayed up to ${own.lsn}, but the upstream stopped at ${open.lsn}` };
  }
  // Treat an unconfirmed offer as temporary. The upstream may only be electing a Raft leader, because the demoted
  // primary has just stopped.
  if (met.length > 0) {
    return { kind: "upstream-silent", why: "no majority of the upstream confirms that its demotion still stands" };
  }
  // Likewise for a silent agent. The demoted primary's agent is replaced when its server restarts, which is just when
  // the promotion is due.
  const silent = servers.find(({ isAgentSilent }) => isAgentSilent);
  if (silent !== undefined && servers.every(({ cluster }) => cluster?.role !== "standby")) {
    return { kind: "upstream-silent", why: `the upstream's agent at ${silent.name} does not answer` };
  }
  const why =
    servers.length === 0 ? "the upstream cannot be asked" : "the upstream has not handed over to this cluster";
  return { kind: "unproven", why };
}

/**
 * Returns why an upstream in which no primary was found may have one now or soon, or null.
 * @param refusing the servers that are running, but rejected the login or did not answer after it
 */
export function whyMayBeWritable(servers: readonly RemoteRole[], refusing: readonly string[]): string | null {
  if (refusing.length > 0) return `the server at ${refusing[0]} is running, and may be the upstream's primary`;
  const isElecting = servers.some(({ cluster }) => cluster?.role === "primary" && cluster.hasMajority);
  return isElecting ? "the upstream still has a majority, which can elect a primary" : null;
}

export function describeAnswer({ name, inRecovery, cluster, isAgentSilent }: RemoteRole): string {
  const role = `${name}: ${inRecovery ? "a standby" : "a primary"}`;
  if (cluster === null) return isAgentSilent ? `${role} whose agent does not answer` : role;
  return `${role} in a ${cluster.role} cluster${cluster.hasMajority === false ? " without a majority" : ""}`;
}
