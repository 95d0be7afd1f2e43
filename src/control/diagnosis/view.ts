/** Builds the member views from the committed members, the Raft status and the latest gossip. */

import type { Millis, NodeId, Status } from "../../raft/types.js";
import { collationDifference } from "../failover/collations.js";
import { getsNothing } from "../failover/quorum/set-change.js";
import { upstreamPosition } from "../failover/standby-leader.js";
import type { ConfigStatus, Gossip } from "../peers/gossip.js";
import { type Heard, type HeardGossip, writtenUnder } from "../peers/heard.js";
import { lastingLagBytes } from "../peers/lasting-lag.js";
import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import { currentHolder } from "../state/queries.js";
import { describeFinding, type Finding, findingOf, isProblem, warning } from "../values/findings.js";
import type { Lsn } from "../values/lsn.js";
import { lsnDifference } from "../values/lsn.js";
import type { MemberView } from "../view/node-view.js";

/** `gossip` includes this node's own. A node that has not been seen for a lease is shown as unreachable. */
export function memberViews(state: ControlState, raft: Status | null, gossip: HeardGossip, now: Millis): MemberView[] {
  const holder = currentHolder(state);
  const primary = holder === null ? undefined : gossip.get(holder);
  const written = primaryPosition(state, gossip, now);
  return state.members.map((member) => memberView(member, state, raft, gossip, now, primary, written));
}

/**
 * Returns the newest primary's write position, from which lag is measured, or null if it has not been seen for a lease.
 * Against a stale position, a stalled standby would appear caught up forever.
 */
export function primaryPosition(state: ControlState, gossip: HeardGossip, now: Millis): Lsn | null {
  if (state.standby !== undefined) return upstreamPosition({ state, gossip, now });
  const { lastGranted, leaseMs } = state;
  const heard = lastGranted === null ? undefined : gossip.get(lastGranted.holder);
  if (lastGranted === null || heard === undefined || now - heard.receivedAtMs > leaseMs) return null;
  return writtenUnder(lastGranted.token, heard);
}

function memberView(
  member: Member,
  state: ControlState,
  raft: Status | null,
  gossip: HeardGossip,
  now: Millis,
  primary: Heard | undefined,
  written: Lsn | null,
): MemberView {
  const heard = gossip.get(member.id);
  const reported = heard?.gossip;
  const lastSeenMs = heard === undefined ? null : Math.max(0, now - heard.receivedAtMs);
  const isSilent = lastSeenMs === null || lastSeenMs > state.leaseMs;
  const lsn =
    reported === undefined
      ? null
      : reported.role === "primary"
        ? reported.writeLsn
        : (reported.replayLsn ?? reported.receiveLsn);
  const receiveLsn = reported === undefined || reported.role === "primary" ? null : reported.receiveLsn;
  const isStreaming = !isSilent && reported?.state === "streaming";
  const lasting = isStreaming ? lastingLagBytes(heard?.lag) : undefined;
  return {
    id: member.id,
    name: member.name,
    ...splitAddress(member.address),
    dsn: member.dsn,
    apiUrl: member.httpAddress === null ? null : apiUrl(member.httpAddress),
    role: member.kind === "witness" ? "witness" : isSilent ? "stopped" : roleOf(reported),
    raftRole: raftRole(member.id, raft),
    state: isSilent ? "unreachable" : (reported?.state ?? "unreachable"),
    timeline: reported?.timeline ?? null,
    lsn,
    receiveLsn,
    lagBytes: member.kind === "data" ? lagBytes(reported, lsn, written) : null,
    receiveLagBytes: member.kind === "data" ? lagBytes(reported, receiveLsn, written) : null,
    ...(lasting === undefined ? {} : { lastingLagBytes: lasting }),
    syncState: isStreaming ? (acknowledges(state, member.id) ? "quorum" : "async") : null,
    tags: member.tags,
    ...(member.maintenance === undefined ? {} : { maintenance: member.maintenance }),
    lastSeenMs,
    pendingRestart: reported?.pendingRestart ?? false,
    pendingSettings: reported?.pendingSettings ?? [],
    ...(reported?.replacedPrograms && { replacedPrograms: reported.replacedPrograms }),
    ...(reported?.serverVersion && { serverVersion: reported.serverVersion }),
    ...(reported?.scheduledRestart === undefined ? {} : { scheduledRestart: reported.scheduledRestart }),
    ...(reported?.foreignSlots === undefined ? {} : { foreignSlots: reported.foreignSlots }),
    ...(isSilent || reported?.config === undefined ? {} : { config: withoutDigest(reported.config) }),
    ...problemsOf(member.name, isSilent ? undefined : reported?.readiness?.findings, {
      address: addressProblem(member, state.members),
      collation: collationProblem(state, gossip, member),
      streaming: isStreaming ? streamingProblem(state, heard, now) : null,
      clock: clockProblem(heard, primary),
      generation: isSilent || reported?.held === undefined ? null : `keeps its server down: ${reported.held}`,
    }),
    ...(!isSilent && reported?.facts && { facts: reported.facts }),
    version: reported?.agentVersion ?? null,
    upstream: isSilent ? null : (reported?.upstream ?? null),
    ...(!isSilent && reported?.readsArchive && { readsArchive: true }),
    ...(isSilent || reported?.rejoinPercent === undefined ? {} : { rejoinPercent: reported.rejoinPercent }),
    ...(isSilent || reported?.task === undefined ? {} : { task: reported.task }),
    ...(isSilent || reported?.held === undefined ? {} : { held: reported.held }),
    leaseRemainingMs: leaseRemainingMs(reported, lastSeenMs),
  };
}

function withoutDigest({ digest: _digest, ...status }: NonNullable<Gossip["config"]>): ConfigStatus {
  return status;
}

const mismatchFixes = {
  address: "Give each node its own address in pg_replica.peers and pg_replica.advertise_dsn.",
  collation: "Use the same architecture and collation library version on every node.",
  streaming: "Check the network path from the primary and this node's disk.",
  generation: "The server starts by itself once the cause is gone. See pg_replica operation show.",
  clock: "Synchronize the clocks, for example with NTP.",
};
type Mismatch = keyof typeof mismatchFixes;

function problemsOf(
  name: string,
  findings: readonly Finding[] | undefined,
  compared: Readonly<Record<Mismatch, string | null>>,
): Pick<MemberView, "findings" | "mismatches" | "problem"> {
  const checks = (Object.keys(compared) as Mismatch[]).filter((check) => compared[check] !== null);
  const mismatches = checks.map((check) => {
    const shown = warning(check, name, `${name} ${compared[check]}`, mismatchFixes[check]);
    return findingOf(check === "collation" ? { sortsDifferently: true } : {}, shown);
  });
  const texts = [...(findings ?? []).filter(isProblem).map(describeFinding), ...checks.map((check) => compared[check])];
  return {
    ...(findings === undefined ? {} : { findings }),
    ...(mismatches.length === 0 ? {} : { mismatches }),
    problem: texts.join("; ") || null,
  };
}

/** A primary whose lease has expired is fenced and may have been replaced, so it is not shown as a primary. */
function roleOf(reported: Gossip | undefined): Gossip["role"] {
  if (reported === undefined) return "stopped";
  return reported.role === "primary" && reported.lease === null ? "stopped" : reported.role;
}

/** Whether the member's acknowledgements count and the guarantee is in force. */
function acknowledges({ durability }: ControlState, id: NodeId): boolean {
  return durability.inForce !== null && (durability.target ?? durability).members.includes(id);
}

/** The primary is left out, because it is about to record its own versions. */
function collationProblem(state: ControlState, gossip: HeardGossip, { id }: Member): string | null {
  const difference = gossip.get(id)?.gossip.role === "primary" ? null : collationDifference({ state, gossip }, id);
  return difference && `${difference} as the primary does: as primary it would need a REINDEX of indexes over text`;
}

/** The leader stops counting on such a standby before the standby reports the stall itself. This says why meanwhile. */
function streamingProblem(state: ControlState, heard: Heard | undefined, now: Millis): string | null {
  if (heard === undefined || !(heard.gossip.isReceiverStuck || getsNothing(state, heard, now))) return null;
  if (heard.gossip.readiness?.findings.some(({ check }) => check === "streaming")) return null;
  if (heard.gossip.isReceiverStuck) return "receives no WAL, because its WAL receiver is stopped or waits for the disk";
  return "is connected to the primary but receives no WAL: check for a network that loses large packets (a wrong MTU) or a hung disk";
}

/**
 * Detects an address copied from another node's configuration. If this node became primary, standbys could not find it.
 */
function addressProblem({ name, address, dsn }: Member, members: readonly Member[]): string | null {
  // A name occurs twice when a node's disk was replaced.
  const others = members.filter((other) => other.name !== name);
  const sameAgent = others.find((other) => other.address === address);
  const sameServer = others.find((other) => dsn !== "" && other.dsn === dsn);
  const remedy = "on one of them, or remove the one that is gone";
  if (sameAgent !== undefined) {
    return `has the same address as ${sameAgent.name}, ${address}: correct pg_replica.peers ${remedy}`;
  }
  if (sameServer === undefined) return null;
  return `has the same server as ${sameServer.name}: correct pg_replica.advertise_dsn ${remedy}`;
}

/** A smaller difference may be just a delayed message. */
const clockNoticeMs = 60_000;

/** Leases and failover do not use the time of day, but scheduled switchovers and certificate expiry do. */
function clockProblem(heard: Heard | undefined, primary: Heard | undefined): string | null {
  if (heard === undefined || primary === undefined) return null;
  // Both offsets are relative to the receiver's clock.
  const aheadMs = heard.gossip.atMs - heard.receivedAtMs - (primary.gossip.atMs - primary.receivedAtMs);
  if (Math.abs(aheadMs) < clockNoticeMs) return null;
  const minutes = Math.round(Math.abs(aheadMs) / 60_000);
  return `has a clock that is ${minutes} min ${aheadMs > 0 ? "ahead of" : "behind"} the primary's: scheduled switchovers, certificates and history depend on it`;
}

function lagBytes(reported: Gossip | undefined, lsn: Lsn | null, written: Lsn | null): number | null {
  if (reported === undefined || reported.role === "primary" || lsn === null || written === null) return null;
  // The primary's gossip may be older than the standby's.
  return Math.max(0, lsnDifference(written, lsn));
}

function leaseRemainingMs(reported: Gossip | undefined, lastSeenMs: Millis | null): Millis | null {
  if (reported === undefined || reported.lease === null || lastSeenMs === null) return null;
  const left = reported.lease.remainingMs - lastSeenMs;
  return left > 0 ? left : null;
}

function raftRole(id: NodeId, raft: Status | null): MemberView["raftRole"] {
  if (raft === null) return "none";
  if (raft.leader === id) return "leader";
  if (raft.config.voters.includes(id) || raft.config.votersOutgoing.includes(id)) return "voter";
  return raft.config.learners.includes(id) || raft.config.learnersNext.includes(id) ? "learner" : "none";
}

/** Splits "host:port", where an IPv6 address is in brackets. A missing port becomes 0. */
export function splitAddress(address: string): { readonly host: string; readonly port: number } {
  const match = /^(?:\[(.+)\]|([^:]*)):([0-9]+)$/.exec(address);
  if (match === null) return { host: address, port: 0 };
  return { host: match[1] ?? match[2] ?? "", port: Number(match[3]) };
}

/** Puts an IPv6 address in brackets, so that a port can follow it. */
export function bracketed(host: string): string {
  return host.includes(":") && !host.startsWith("[") ? `[${host}]` : host;
}

/** A member with TLS gives its address with the scheme. */
function apiUrl(httpAddress: string): string {
  return `${httpAddress.startsWith("https://") ? "" : "http://"}${httpAddress}/patroni`;
}
