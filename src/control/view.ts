/** What the surfaces show of each member: the committed members, the Raft status and the latest gossip put together. */
import type { Millis, NodeId, Status } from "../raft/types.js";
import { describeFinding, type Finding, isProblem, warning } from "./findings.js";
import { type Heard, type HeardGossip, writtenUnder } from "./heard.js";
import { lsnDifference } from "./lsn.js";
import { currentHolder } from "./membership.js";
import { getsNothing } from "./set-change.js";
import type { CollationVersions, ConfigStatus, ControlState, Gossip, Lsn, Member, MemberView } from "./types.js";

/** `gossip` holds this node's own too. A node that was not heard of for a lease is shown as unreachable. */
export function memberViews(state: ControlState, raft: Status | null, gossip: HeardGossip, now: Millis): MemberView[] {
  const holder = currentHolder(state);
  const primary = holder === null ? undefined : gossip.get(holder);
  const written = primaryPosition(state, gossip, now);
  return state.members.map((member) => memberView(member, state, raft, gossip, now, primary, written));
}

/**
 * How far the newest primary has written, which is what a standby's lag counts from. Null when it was not heard of for a lease:
 * from what it said before that, or from what an earlier one said last, a standby that stands still would seem level for ever.
 */
export function primaryPosition({ lastGranted, leaseMs }: ControlState, gossip: HeardGossip, now: Millis): Lsn | null {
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
  const said = heard?.gossip;
  const lastSeenMs = heard === undefined ? null : Math.max(0, now - heard.receivedAtMs);
  const isSilent = lastSeenMs === null || lastSeenMs > state.leaseMs;
  const lsn = said === undefined ? null : said.role === "primary" ? said.writeLsn : (said.replayLsn ?? said.receiveLsn);
  const receiveLsn = said === undefined || said.role === "primary" ? null : said.receiveLsn;
  const isStreaming = !isSilent && said?.state === "streaming";
  return {
    id: member.id,
    name: member.name,
    ...splitAddress(member.address),
    dsn: member.dsn,
    apiUrl: member.httpAddress === null ? null : apiUrl(member.httpAddress),
    role: member.kind === "witness" ? "witness" : isSilent ? "stopped" : roleOf(said),
    raftRole: raftRole(member.id, raft),
    state: isSilent ? "unreachable" : (said?.state ?? "unreachable"),
    timeline: said?.timeline ?? null,
    lsn,
    receiveLsn,
    lagBytes: member.kind === "data" ? lagBytes(said, lsn, written) : null,
    receiveLagBytes: member.kind === "data" ? lagBytes(said, receiveLsn, written) : null,
    syncState: isStreaming ? (acknowledges(state, member.id) ? "quorum" : "async") : null,
    tags: member.tags,
    ...(member.maintenance === undefined ? {} : { maintenance: member.maintenance }),
    lastSeenMs,
    pendingRestart: said?.pendingRestart ?? false,
    pendingSettings: said?.pendingSettings ?? [],
    ...(said?.scheduledRestart === undefined ? {} : { scheduledRestart: said.scheduledRestart }),
    ...(said?.foreignSlots === undefined ? {} : { foreignSlots: said.foreignSlots }),
    ...(isSilent || said?.config === undefined ? {} : { config: withoutDigest(said.config) }),
    ...problemsOf(member.name, isSilent ? undefined : said?.readiness?.findings, {
      address: addressProblem(member, state.members),
      collation: collationProblem(said?.collations, primary?.gossip.collations),
      streaming: heard !== undefined && isStreaming && getsNothing(state, heard, now) ? arrivesNothing : null,
      clock: clockProblem(heard, primary),
    }),
    version: said?.agentVersion ?? null,
    upstream: isSilent ? null : (said?.upstream ?? null),
    ...(isSilent || said?.rejoinPercent === undefined ? {} : { rejoinPercent: said.rejoinPercent }),
    leaseRemainingMs: leaseRemainingMs(said, lastSeenMs),
  };
}

function withoutDigest({ digest: _digest, ...status }: NonNullable<Gossip["config"]>): ConfigStatus {
  return status;
}

const mismatchFixes = {
  address: "Give each node its own address in pg_replica.peers and pg_replica.advertise_dsn.",
  collation: "Install the same collation library version on every node.",
  streaming: "Check the network path from the primary and this node's disk.",
  clock: "Synchronize the clocks, for example with NTP.",
};
type Mismatch = keyof typeof mismatchFixes;

function problemsOf(
  name: string,
  findings: readonly Finding[] | undefined,
  compared: Readonly<Record<Mismatch, string | null>>,
): Pick<MemberView, "findings" | "mismatches" | "problem"> {
  const checks = (Object.keys(compared) as Mismatch[]).filter((check) => compared[check] !== null);
  const mismatches = checks.map((check) => warning(check, name, `${name} ${compared[check]}`, mismatchFixes[check]));
  const texts = [...(findings ?? []).filter(isProblem).map(describeFinding), ...checks.map((check) => compared[check])];
  return {
    ...(findings === undefined ? {} : { findings }),
    ...(mismatches.length === 0 ? {} : { mismatches }),
    problem: texts.join("; ") || null,
  };
}

/** A primary whose lease has run out is fenced, and may have been replaced without knowing it: it is shown as none. */
function roleOf(said: Gossip | undefined): Gossip["role"] {
  if (said === undefined) return "stopped";
  return said.role === "primary" && said.lease === null ? "stopped" : said.role;
}

/** Its acknowledgement counts, and the promise is in force. */
function acknowledges({ durability }: ControlState, id: NodeId): boolean {
  return durability.inForce !== null && (durability.target ?? durability).members.includes(id);
}

/**
 * Indexes over text are in the order of the primary's library. The node stays electable: an upgrade of the operating system
 * leads through such a state, and in quorum mode it may be the only one that has everything.
 */
function collationProblem(own: CollationVersions | undefined, primary: CollationVersions | undefined): string | null {
  if (own === undefined || primary === undefined) return null;
  const other = Object.keys(own).filter((library) => library in primary && own[library] !== primary[library]);
  if (other.length === 0) return null;
  const differences = other.map((library) => `${library} ${own[library]} and not ${primary[library]}`).join(", ");
  return `sorts text by ${differences} as the primary does: as primary it would need a REINDEX of indexes over text`;
}

const arrivesNothing =
  "is connected to the primary but receives no WAL: check for a network that loses large packets (a wrong MTU) or a hung disk";

/** Copied from the other one's configuration: as primary nobody could follow it, since all would look for it there. */
function addressProblem({ name, address, dsn }: Member, members: readonly Member[]): string | null {
  // The same name twice is a node whose disk was replaced.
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

/** Less may be a word that was late. */
const clockNoticeMs = 60_000;

/** No lease and no failover goes by the time of day, and yet a switchover at 3 o'clock does, and whether a certificate has expired. */
function clockProblem(heard: Heard | undefined, primary: Heard | undefined): string | null {
  if (heard === undefined || primary === undefined) return null;
  // Both against the clock of who heard them.
  const aheadMs = heard.gossip.atMs - heard.receivedAtMs - (primary.gossip.atMs - primary.receivedAtMs);
  if (Math.abs(aheadMs) < clockNoticeMs) return null;
  const minutes = Math.round(Math.abs(aheadMs) / 60_000);
  return `has a clock that is ${minutes} min ${aheadMs > 0 ? "ahead of" : "behind"} the primary's: scheduled switchovers, certificates and history depend on it`;
}

function lagBytes(said: Gossip | undefined, lsn: Lsn | null, written: Lsn | null): number | null {
  if (said === undefined || said.role === "primary" || lsn === null || written === null) return null;
  // The primary's gossip may be older than the standby's.
  return Math.max(0, lsnDifference(written, lsn));
}

function leaseRemainingMs(said: Gossip | undefined, lastSeenMs: Millis | null): Millis | null {
  if (said === undefined || said.lease === null || lastSeenMs === null) return null;
  const left = said.lease.remainingMs - lastSeenMs;
  return left > 0 ? left : null;
}

function raftRole(id: NodeId, raft: Status | null): MemberView["raftRole"] {
  if (raft === null) return "none";
  if (raft.leader === id) return "leader";
  if (raft.config.voters.includes(id) || raft.config.votersOutgoing.includes(id)) return "voter";
  return raft.config.learners.includes(id) || raft.config.learnersNext.includes(id) ? "learner" : "none";
}

/** "host:port", with brackets around an IPv6 address. A port that is not there is shown as 0. */
export function splitAddress(address: string): { readonly host: string; readonly port: number } {
  const match = /^(?:\[(.+)\]|([^:]*)):([0-9]+)$/.exec(address);
  if (match === null) return { host: address, port: 0 };
  return { host: match[1] ?? match[2] ?? "", port: Number(match[3]) };
}

/** As the host of an address with a port. */
export function bracketed(host: string): string {
  return host.includes(":") && !host.startsWith("[") ? `[${host}]` : host;
}

/** A member with TLS gives its address with the scheme. */
function apiUrl(httpAddress: string): string {
  return `${httpAddress.startsWith("https://") ? "" : "http://"}${httpAddress}/patroni`;
}
