/** What the live page is told, several times a second: the view in a small, stable shape. */
import { type Diagnosis, diagnose } from "../control/diagnosis.js";
import { describeOutlook, failoverOutlook } from "../control/outlook.js";
import { whyNotPromoted } from "../control/progress.js";
import { formatToken } from "../control/token.js";
import type { HistoryEntry, MemberView, NodeView } from "../control/types.js";
import { isWritablePrimary, patroniTags } from "./health.js";

export interface PageMember {
  readonly name: string;
  readonly site: string | null;
  readonly host: string;
  readonly port: number;
  readonly role: MemberView["role"];
  readonly raftRole: MemberView["raftRole"];
  readonly state: MemberView["state"];
  readonly timeline: number | null;
  readonly lsn: string | null;
  readonly lagBytes: number | null;
  readonly syncState: MemberView["syncState"];
  readonly upstream: string | null;
  readonly lastSeenMs: number | null;
  readonly pendingRestart: boolean;
  /** The cluster may choose it as primary. */
  readonly electable: boolean;
  readonly maintenance: boolean;
  readonly tags: readonly string[];
  /** Of its HTTP endpoint: http://host:port. */
  readonly origin: string | null;
}

export interface PageState {
  /** Wall clock of the node that tells. */
  readonly atMs: number;
  /** The node that tells. */
  readonly node: string;
  readonly cluster: string | null;
  readonly name: string | null;
  readonly primary: string | null;
  readonly leader: string | null;
  readonly token: string | null;
  readonly term: number;
  readonly phase: NodeView["phase"];
  readonly synchronous: NodeView["synchronous"];
  readonly paused: boolean;
  readonly quorum: boolean;
  readonly leaseMs: number;
  /** Of the primary's lease, as far as this node knows. */
  readonly leaseRemainingMs: number | null;
  /** A primary takes writes, by its own word. */
  readonly writable: boolean;
  readonly members: readonly PageMember[];
  /** Absent if the page has reconnected to a 0.1.0 node. */
  readonly readiness?: { readonly ready: boolean; readonly summary: string; readonly findings: readonly Diagnosis[] };
  /** Whether this endpoint takes changes at all, given the token. */
  readonly takesChanges: boolean;
}

export interface PageEvent {
  readonly index: number;
  readonly atMs: number;
  readonly kind: string;
  readonly token: string | null;
  readonly node: string | null;
  readonly text: string;
}

const shownEvents = 100;

export function pageState(view: NodeView, takesChanges: boolean, nowMs: number = Date.now()): PageState {
  const primary = view.members.find((member) => member.role === "primary");
  const own = view.self.name === primary?.name;
  const outlook = failoverOutlook(view);
  return {
    atMs: nowMs,
    node: view.self.name,
    cluster: view.clusterId,
    name: view.clusterName ?? null,
    primary: view.primary,
    leader: view.leader,
    token: view.token === null ? null : formatToken(view.token),
    term: view.self.term,
    phase: view.phase,
    synchronous: view.synchronous,
    paused: view.paused,
    quorum: view.quorum,
    leaseMs: view.leaseMs,
    leaseRemainingMs: own ? view.self.leaseRemainingMs : (primary?.leaseRemainingMs ?? null),
    // A node says that it is primary only while its lease is open.
    writable: own ? isWritablePrimary(view) : primary !== undefined && (primary.leaseRemainingMs ?? 0) > 0,
    members: view.members.map(pageMember),
    readiness: { ready: outlook.ready, summary: describeOutlook(outlook), findings: diagnose(view) },
    takesChanges,
  };
}

function pageMember(member: MemberView): PageMember {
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
    electable: whyNotPromoted(member) === null,
    maintenance,
    tags,
    origin: memberOrigin(member),
  };
}

/** Only what can stand in a header: the address was given by another node. */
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
  }));
}
