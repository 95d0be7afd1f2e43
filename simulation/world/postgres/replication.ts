/** Streaming replication and synchronous commit between modelled servers. */

import type { SyncList } from "../../../src/control/state/durability.js";
import { memberById } from "../../../src/control/state/queries.js";
import type { NodeId } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import type { Stall } from "../conditions/agent-knobs.js";
import type { Conditions } from "../conditions/conditions.js";
import type { Volumes } from "./volumes.js";
import { acceptsStart, type Branch, branchAt, commonEnd, nextFork } from "./wal.js";
import type { WalFiles } from "./wal-files.js";
import { isAtHole, readableUpTo, type WalHole } from "./wal-loss.js";

/** The length of a segment in schedules that do not model WAL files. */
const usualSegmentRecords = 16;

export type ServerPhase = "down" | "preparing" | "starting" | "recovery" | "promoting" | "primary" | "stopping";

/** A server as WAL senders and receivers see it. */
export interface Peer {
  readonly id: NodeId;
  readonly life: number;
  readonly phase: ServerPhase;
  readonly reachable: boolean;
  readonly branch: Branch;
  readonly written: number;
  readonly flushed: number;
  readonly files: WalFiles | null;
  readonly volumes: Volumes;
  later(afterMs: number, name: string, run: () => void): void;

  // ---- sending
  readonly lostWal: LostWal | null;
  readonly hole: WalHole | null;
  /** Where the sender of each slot has stopped at the hole. */
  readonly unsent: Map<string, WalHole>;
  readonly slots: ReadonlySet<string>;
  readonly downstreams: Map<NodeId, Session>;
  readonly waiters: readonly number[];
  listOnDisk: SyncList | null;
  listGeneration: number;
  checkpointerGeneration: number;
  waitsForStandbys: boolean;
  confirmed: number;
  release(upTo: number): void;

  // ---- receiving
  readonly conninfo: NodeId;
  readonly needsPrimary: boolean;
  readonly primarySlotName: string;
  readonly streamsAs: NodeId;
  readonly stall: Stall | null;
  readonly receivedPastHole: number | null;
  upstream: Session | null;
  newestTimeline: number;
  streamedInLife: number;
  receiverWaitsSinceMs: number | null;
  receive(branch: Branch, upTo: number, then: () => void): void;
  receiverEnded(): void;
  reconnect(afterMs: number): void;
}

/** Older WAL that a server cannot send. Only scenarios lose any. */
export interface LostWal {
  readonly upTo: number;
  readonly how: "removed" | "damaged";
}

/** The servers that can stream from each other, and the links between them. */
export interface ReplicationNetwork extends Conditions {
  /** The servers of the simulated cluster, by node ID. */
  readonly servers: ReadonlyArray<Peer | undefined>;
  /** Also finds those of the other cluster. */
  serverAt(id: NodeId): Peer | undefined;
  dataLinked(from: NodeId, to: NodeId, isReceiverClient?: boolean): boolean;
  /** Whether the client's password file has the password that the server knows. */
  admitsLogin(client: NodeId, server: NodeId): boolean;
}

/** A walsender and its receiver. */
export interface Session {
  readonly upstream: Peer;
  readonly standby: Peer;
  /** The member as which the standby streams, by its connection string. */
  readonly name: NodeId;
  sent: number;
  /** The end of the upstream's flushed WAL, according to the last message that the receiver has got. */
  announced: number;
  /** Flushed at the standby, as the walsender knows. */
  flushed: number;
  /** The WAL sender's own copy of the synchronous standby list. */
  list: SyncList | null;
  listGeneration: number;
  inFlight: boolean;
  alive: boolean;
}

/** Returns the standby's upstream if that accepts its connection, login and slot. */
export function admittingUpstream(cluster: ReplicationNetwork, standby: Peer): Peer | null {
  const upstream = cluster.serverAt(standby.conninfo);
  if (upstream === undefined || upstream === standby || !upstream.reachable) return null;
  if (standby.needsPrimary && upstream.phase !== "primary") return null;
  // Only a standby leader streams without a slot.
  if (upstream === cluster.servers[upstream.id] && !upstream.slots.has(standby.primarySlotName)) return null;
  if (!cluster.dataLinked(upstream.id, standby.id) || !cluster.dataLinked(standby.id, upstream.id, false)) return null;
  if (!cluster.admitsLogin(standby.id, upstream.id)) return null;
  // A removed member has no slot.
  if (memberById(cluster.truth, standby.streamsAs) === undefined) return null;
  return upstream;
}

/** Returns false if the standby cannot stream yet. */
export function connect(cluster: ReplicationNetwork, standby: Peer): boolean {
  const upstream = admittingUpstream(cluster, standby);
  if (upstream === null || standby.written < (upstream.lostWal?.upTo ?? 0)) return false;
  if (standby.written < (standby.receivedPastHole ?? 0)) return false;
  // A stream begins at the start of the standby's last segment. The sender refuses WAL that is damaged.
  const segmentStart = standby.written - (standby.written % (cluster.knobs.segmentRecords || usualSegmentRecords));
  if (readableUpTo(upstream.hole, segmentStart) <= standby.written) {
    if (!isAtHole(upstream.hole, standby.written)) cluster.marks.refetchMetHole++;
    noteUnsent(upstream, standby);
    return false;
  }
  upstream.unsent.delete(standby.primarySlotName);
  // History files come over before the start is refused.
  const timeline = branchAt(standby.branch, standby.written).timeline;
  const accepted = acceptsStart(upstream.branch, upstream.flushed, timeline, standby.written);
  standby.newestTimeline = Math.max(standby.newestTimeline, branchAt(upstream.branch, upstream.flushed).timeline);
  if (!accepted) return false;
  if (standby.written > commonEnd(standby.branch, upstream.branch)) {
    throw new Violation(
      "corrupt",
      `node ${standby.id} streams from node ${upstream.id} on timeline ${timeline} at ${standby.written}, but its WAL is ` +
        `no prefix of that server's: they part at ${commonEnd(standby.branch, upstream.branch)}`,
    );
  }
  if (upstream.files !== null) standby.files?.fetchHistories(upstream.files);
  standby.streamedInLife = standby.life;
  if (!turnsTo(cluster, standby, upstream, standby.written)) return false;
  if (upstream.phase === "recovery") cluster.marks.cascadeFromStandby++;
  const session: Session = {
    upstream,
    standby,
    name: standby.streamsAs,
    sent: standby.written,
    announced: upstream.flushed,
    flushed: standby.flushed,
    list: upstream.listOnDisk,
    listGeneration: upstream.listGeneration,
    inFlight: false,
    alive: true,
  };
  standby.upstream = session;
  upstream.confirmed = Math.max(upstream.confirmed, session.flushed);
  upstream.downstreams.set(session.name, session);
  ship(cluster, upstream);
  cluster.later(upstream.id, cluster.delay(cluster.knobs.shipMeanMs), "first reply", () => acknowledged(session));
  return true;
}

function noteUnsent({ hole, unsent }: Peer, standby: Peer): void {
  if (hole !== null) unsent.set(standby.primarySlotName, hole);
}

/** Returns false if the WAL after `position` is on a timeline that the standby does not expect. */
function turnsTo(cluster: ReplicationNetwork, standby: Peer, upstream: Peer, position: number): boolean {
  const { files } = standby;
  if (files === null || position >= upstream.flushed) return true;
  const next = branchAt(upstream.branch, position + 1);
  if (files.isOn(next)) return true;
  files.retarget(position);
  if (files.timelineAfter(position) < next.timeline) {
    if (standby.receiverWaitsSinceMs === null) cluster.marks.standbyStuckAtSwitchPoint++;
    standby.receiverWaitsSinceMs ??= cluster.world.nowMs;
    return false;
  }
  standby.receiverWaitsSinceMs = null;
  // The sender refuses a timeline that is not in its history, and the receiver exits.
  if (files.timelineAfter(position) > next.timeline) return false;
  files.turnTo(next, position);
  return true;
}

/** Resends part of the segment in which the timeline begins. */
function shipAgain(cluster: ReplicationNetwork, session: Session): void {
  const { standby, upstream } = session;
  session.inFlight = true;
  const meanMs = cluster.world.faultsPaused ? 1 : cluster.knobs.shipMeanMs;
  cluster.later(standby.id, cluster.random.exponential(meanMs), "WAL again", () => {
    session.inFlight = false;
    if (!session.alive) return;
    standby.files?.receiveAgain();
    ship(cluster, upstream);
  });
}

/** Sends the flushed WAL that has not been sent yet. */
export function ship(cluster: ReplicationNetwork, upstream: Peer): void {
  for (const session of upstream.downstreams.values()) {
    if (session.inFlight || session.sent >= upstream.flushed) continue;
    const { standby } = session;
    if (standby.stall === "silentReceiver") continue;
    if (!cluster.dataLinked(upstream.id, standby.id)) {
      endSession(cluster, session);
      continue;
    }
    if (isAtHole(upstream.hole, session.sent)) noteUnsent(upstream, standby);
    if (isAtHole(upstream.hole, session.sent) || !turnsTo(cluster, standby, upstream, session.sent)) {
      endSession(cluster, session);
      continue;
    }
    if ((standby.files?.missing ?? 0) > 0) {
      shipAgain(cluster, session);
      continue;
    }
    const { branch, flushed: announced } = upstream;
    const atMost = cluster.world.faultsPaused ? Number.POSITIVE_INFINITY : cluster.knobs.shipRecords;
    const end = standby.files === null ? upstream.flushed : Math.min(upstream.flushed, nextFork(branch, session.sent));
    const flushed = Math.min(end, session.sent + atMost, readableUpTo(upstream.hole, session.sent));
    session.inFlight = true;
    session.sent = flushed;
    cluster.later(standby.id, cluster.delay(cluster.knobs.shipMeanMs), "WAL", () =>
      standby.volumes.write(["wal"], 1, () => {
        session.inFlight = false;
        if (!session.alive) return;
        session.announced = announced;
        standby.receive(branch, flushed, () => reply(cluster, session));
        ship(cluster, upstream);
      }),
    );
  }
}

function reply(cluster: ReplicationNetwork, session: Session): void {
  const { upstream, standby } = session;
  if (!session.alive) return;
  if (!cluster.dataLinked(standby.id, upstream.id, false)) {
    endSession(cluster, session);
    return;
  }
  const { flushed } = standby;
  cluster.later(upstream.id, cluster.delay(cluster.knobs.shipMeanMs), "reply", () => {
    if (!session.alive || flushed <= session.flushed) return;
    session.flushed = flushed;
    upstream.confirmed = Math.max(upstream.confirmed, flushed);
    acknowledged(session);
  });
}

/** Releases the commits that are on enough standbys, according to this WAL sender's list. */
function acknowledged(session: Session): void {
  const { upstream, name, list } = session;
  if (!session.alive || list === null || !list.members.includes(name)) return;
  if (upstream.phase !== "primary" && upstream.phase !== "stopping") return;
  const position = confirmedBy(upstream, list);
  if (position !== null) upstream.release(position);
}

/** The position that `list.acks` members have flushed; null if too few are connected. */
export function confirmedBy(upstream: Peer, list: SyncList): number | null {
  if (list.acks === 0) return upstream.flushed;
  const positions: number[] = [];
  for (const [id, session] of upstream.downstreams) if (list.members.includes(id)) positions.push(session.flushed);
  if (positions.length < list.acks) return null;
  positions.sort((a, b) => b - a);
  return positions[list.acks - 1] as number;
}

/** Releases commits that began to wait after their confirmation had arrived. */
export function releaseWaiters(upstream: Peer): void {
  for (const [id, { list }] of upstream.downstreams) {
    if (list === null || !list.members.includes(id)) continue;
    const position = confirmedBy(upstream, list);
    if (position !== null) upstream.release(position);
    if (upstream.waiters.length === 0) return;
  }
}

export function endSession(cluster: ReplicationNetwork, session: Session): void {
  if (!session.alive) return;
  session.alive = false;
  const { upstream, standby } = session;
  if (upstream.downstreams.get(session.name) === session) upstream.downstreams.delete(session.name);
  standby.upstream = null;
  standby.receiverEnded();
  if (standby.phase === "recovery") standby.reconnect(cluster.knobs.reconnectMs);
}

/** Writes the list and reloads. The checkpointer and each WAL sender apply it at different times. */
export function setList(cluster: ReplicationNetwork, server: Peer, list: SyncList): void {
  server.listOnDisk = list.acks === 0 ? null : list;
  const generation = ++server.listGeneration;
  const taken = server.listOnDisk;
  server.later(cluster.delay(cluster.knobs.reloadMeanMs), "checkpointer reloads", () => {
    if (server.checkpointerGeneration >= generation) return;
    server.checkpointerGeneration = generation;
    server.waitsForStandbys = taken !== null;
    // An empty list releases all waiting commits.
    if (taken === null) server.release(Number.POSITIVE_INFINITY);
  });
  for (const session of server.downstreams.values()) {
    server.later(cluster.delay(cluster.knobs.reloadMeanMs), "walsender reloads", () => {
      if (!session.alive || session.listGeneration >= generation) return;
      session.listGeneration = generation;
      session.list = taken;
      acknowledged(session);
    });
  }
}

export function listInForce(server: Peer): boolean {
  if (server.checkpointerGeneration < server.listGeneration) return false;
  for (const session of server.downstreams.values()) if (session.listGeneration < server.listGeneration) return false;
  return true;
}
