/** A view of a healthy three-node cluster a, b, c with a as the primary, as node `name` sees it; tests change it. */
import "../../support/features.js";
import { completeFindings } from "../../../src/control/diagnosis/older-releases.js";
import type { ElectionFacts, ViewWithFacts } from "../../../src/control/diagnosis/rehearsal.js";
import type { Gossip } from "../../../src/control/peers/gossip.js";
import type { Heard } from "../../../src/control/peers/heard.js";
import { type ControlState, emptyControlState } from "../../../src/control/state/control-state.js";
import type { Member } from "../../../src/control/state/member.js";
import { factsOf } from "../../../src/control/values/findings.js";
import type { MemberView, NodeView } from "../../../src/control/view/node-view.js";
import { healthyPrimary } from "../../../src/control/view/progress.js";

const tags = { nofailover: false, failoverPriority: 100, nosync: false, noloadbalance: false };

export function fakeMember(id: number, name: string, changes: Partial<MemberView> = {}): MemberView {
  const primary = id === 1;
  return {
    id,
    name,
    host: "10.0.0.1",
    port: 5430 + id,
    dsn: `host=10.0.0.${id} port=${5430 + id}`,
    apiUrl: `http://10.0.0.${id}:8008/patroni`,
    role: primary ? "primary" : "standby",
    raftRole: primary ? "leader" : "voter",
    state: primary ? "running" : "streaming",
    timeline: 3,
    lsn: "0/3000148",
    receiveLsn: primary ? null : "0/3000148",
    lagBytes: primary ? 0 : 16,
    receiveLagBytes: primary ? null : 0,
    syncState: primary ? null : "async",
    tags,
    lastSeenMs: 1500,
    pendingRestart: false,
    pendingSettings: [],
    findings: [],
    problem: null,
    version: "0.10.0",
    upstream: primary || changes.role === "stopped" ? null : "a",
    leaseRemainingMs: primary ? 2400 : null,
    facts: factsOf(completeFindings(changes.findings ?? [])),
    ...changes,
  };
}

interface Changes extends Omit<Partial<NodeView>, "self"> {
  readonly self?: Partial<NodeView["self"]>;
}

export function primaryView(changes: Changes = {}): ViewWithFacts {
  const { self, ...rest } = changes;
  const view: NodeView = {
    clusterId: "6b1c",
    systemIdentifier: "7300000000000000001",
    self: {
      id: 1,
      name: "a",
      role: "primary",
      state: "running",
      raftRole: "leader",
      term: 4,
      timeline: 3,
      receiveLsn: null,
      replayLsn: null,
      flushLsn: "0/3000148",
      lagBytes: 0,
      lagSeconds: null,
      serverVersion: "15.18",
      serverVersionNum: 150018,
      postmasterStartTime: "2026-01-02T03:04:05.000Z",
      pendingRestart: false,
      replayPaused: false,
      writable: true,
      leaseRemainingMs: 2500,
      token: { term: 4, index: 17 },
      tags,
      maximumLagOnFailover: 1_048_576,
      loopAgeMs: 20,
      loopLagMs: 3,
      longestStallMs: 3,
      unfit: null,
      walFreeBytes: 5_000_000_000,
      certificateEndMs: 1_800_000_000_000,
      ...self,
    },
    leader: "a",
    primary: "a",
    token: { term: 4, index: 17 },
    phase: "steady",
    synchronous: "async",
    paused: false,
    scheduled: null,
    waitingFor: null,
    quorum: true,
    leaseMs: 3000,
    commit: 40,
    applied: 40,
    members: [fakeMember(1, "a"), fakeMember(2, "b"), fakeMember(3, "c")],
    history: [
      { index: 5, atMs: 1_700_000_000_000, kind: "bootstrap", token: null, node: "a", text: "The cluster was made." },
      {
        index: 17,
        atMs: 1_700_000_100_000,
        kind: "opened",
        token: { term: 4, index: 17 },
        node: "a",
        text: "a is open for writes.",
      },
    ],
    losses: [],
    forks: [{ token: { term: 4, index: 17 }, timeline: 3, forkLsn: "0/3000100" }],
    version: "0.10.0",
    ...rest,
  };
  return { ...view, election: factsShownBy(view) };
}

export function standbyView(changes: Changes = {}): NodeView {
  return primaryView({
    ...changes,
    self: {
      id: 2,
      name: "b",
      role: "standby",
      state: "streaming",
      raftRole: "follower",
      receiveLsn: "0/3000148",
      replayLsn: "0/3000138",
      flushLsn: null,
      lagBytes: 16,
      lagSeconds: 0.1,
      writable: false,
      leaseRemainingMs: null,
      ...changes.self,
    },
  });
}

/** The facts as far as the rest of the view shows them. Every standby is taken to have the primary's marker. */
function factsShownBy(view: NodeView): ElectionFacts {
  const { token, leaseMs, syncSet } = view;
  const empty = emptyControlState();
  const holder = healthyPrimary(view)?.id;
  const members = view.members.map(({ id, name, role, tags, maintenance }): Member => {
    const place = { incarnation: "", address: "", dsn: "", httpAddress: null };
    return { id, name, kind: role === "witness" ? role : "data", tags, ...place, ...(maintenance && { maintenance }) };
  });
  const state: ControlState = {
    ...empty,
    leaseMs,
    members,
    current: token,
    lastGranted: token && holder !== undefined ? { token, holder } : null,
    durability: { ...empty.durability, ...(syncSet && token && { ...syncSet, inForce: { token, lsn: "0/0" } }) },
  };
  const heard = view.members.map(({ id, name, role, state, timeline, lsn, receiveLsn, unheard = [] }): Heard => {
    const [writeLsn, replayLsn] = role === "primary" ? [lsn, null] : [null, lsn];
    const server = { role: role === "witness" ? "stopped" : role, state, timeline, receiveLsn } as const;
    const rest = { atMs: 0, agentVersion: "", upstream: null, pendingRestart: false, applied: 0, lease: null };
    const gossip: Gossip = { id, name, token, writeLsn, replayLsn, unheard, ...server, ...rest };
    return { gossip, receivedAtMs: 0 };
  });
  return { state, heard, nowMs: 0 };
}
