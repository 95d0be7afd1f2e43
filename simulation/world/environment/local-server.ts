/** `LocalServer` on the server model. Markers are read by the real `MarkerReader`. */

import { formatInheritedList } from "../../../src/control/durability/inherited-list.js";
import type { Lsn } from "../../../src/control/values/lsn.js";
import { compareTokens, formatToken } from "../../../src/control/values/token.js";
import type { DisabledLine } from "../../../src/postgres/config/rejected-lines.js";
import { rejectingState, ServerError } from "../../../src/postgres/errors.js";
import type { ServerObservation } from "../../../src/postgres/observation.js";
import { unreachable } from "../../../src/postgres/observe/observe.js";
import type { FollowTarget } from "../../../src/postgres/replication/follow.js";
import { receiverConninfo } from "../../../src/postgres/replication/follow.js";
import { MarkerReader } from "../../../src/postgres/replication/marker-reader.js";
import { memberSlotName } from "../../../src/postgres/replication/slots.js";
import { formatSyncList } from "../../../src/postgres/replication/sync-standbys.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import type { TestableVolume } from "../../../src/postgres/volumes/testable-volume.js";
import type { AgentHost } from "../agent/host.js";
import type { Process } from "../agent/process.js";
import type { Cluster } from "../cluster/cluster.js";
import { hostOf } from "../conditions/addresses.js";
import { confirmedBy, endSession, listInForce, setList } from "../postgres/replication.js";
import { serverVolumes, tableVolumes, type VolumeKind } from "../postgres/volumes.js";
import { forkFrom, fromLsn, toLsn } from "../postgres/wal.js";
import { modelSlotAccess } from "./slot-access.js";
import { modelStallProbes } from "./stall-probes.js";
import { modelUpstreamAccess } from "./upstream-access.js";
import { hasHandedWal, modelHandedWal } from "./wal-handover.js";

const writeTimeoutMs = 10_000;
const lockTimeoutMs = 250;
/** Well within the time in which a cluster must have recovered after the faults. */
const longestPageSearchMs = 30_000;

export function modelServer(
  cluster: Cluster,
  process: Process,
  onLineDisabled: (line: DisabledLine) => void,
): LocalServer {
  const { host } = process;
  const refusal = (message: string, sqlState: string) => new ServerError("SERVER_STATEMENT", message, { sqlState });
  const connected =
    <T>(effect: () => T) =>
    (): T => {
      if (!process.hasPostmaster || host.phase === "stopping") throw new ServerError("SERVER_UNREACHABLE", "no server");
      if (host.outageMs("failedLogin") > 0) throw refusal("too many clients", "53300");
      return effect();
    };
  const step = <T>(name: string, effect: () => T) =>
    process.step(cluster.delay(cluster.knobs.stepMeanMs), name, connected(effect));
  const query = <T>(name: string, effect: () => T) => process.askSupervisor(name, connected(effect));
  const waitFor = async (isMet: () => boolean, timeoutMs: number, code: ServerError["code"]) => {
    if (!(await process.until(connected(isMet), timeoutMs)))
      throw new ServerError(code, `${code} after ${timeoutMs} ms`);
  };
  /** A step that edits postgresql.auto.conf. With "wal", it also waits for the WAL receiver to exit. */
  const edit = <T>(kinds: readonly VolumeKind[], name: string, effect: () => T) => {
    if (!host.volumes.isSick(kinds)) return step(name, effect);
    let isWritten = false;
    host.afterWrites(kinds, 1, () => {
      isWritten = true;
    });
    return waitFor(() => isWritten, writeTimeoutMs, "SERVER_DEADLINE").then(() => step(name, effect));
  };
  const requireRecovery = (wanted: boolean) => {
    if ((host.phase !== "primary") !== wanted) throw new ServerError("SERVER_STATE", `the server is ${host.phase}`);
  };

  /** An invalid configuration line fails the operation until it can be disabled. */
  function reload(): void {
    if (host.outageMs("rejectedReload") === 0) return;
    if (cluster.random.chance(0.8)) throw new ServerError("SERVER_STATE", "the reload was rejected");
    host.outageUntilMs.rejectedReload = 0;
    onLineDisabled({ file: "postgresql.conf", line: 1, error: "syntax error", backup: "postgresql.conf.bak" });
  }

  async function writeRecord(timeoutMs = writeTimeoutMs, needsLease = false): Promise<Lsn> {
    const at = await query("write a record", () => {
      requireRecovery(false);
      if (needsLease && !host.isLive()) throw refusal("the lease has expired", "25006");
      host.append();
      host.flush(() => undefined);
      return host.written;
    });
    await waitFor(() => host.flushed >= at, timeoutMs, "SERVER_DEADLINE");
    return toLsn(at);
  }

  const follow = (target: FollowTarget | null) =>
    edit(["data", "wal"], "point the receiver", () => {
      requireRecovery(true);
      reload();
      host.readsArchive = target?.archive === true;
      if (target === null) return host.point(0);
      const conninfo = receiverConninfo(target);
      if (host.conninfo !== 0 && conninfo === host.primaryConninfo && target.slotName === host.primarySlotName) return;
      host.point(0);
      if (target.receivedLsn !== undefined && target.receivedLsn !== receiveLsn(host)) {
        throw new ServerError("NOT_POINTED", "received more WAL from the old primary");
      }
      cluster.observer.pointed(host, target.token, hostOf(target.dsn));
      host.primaryConninfo = conninfo;
      host.primarySlotName = target.slotName;
      host.needsPrimary = false;
      host.point(hostOf(target.dsn));
    });

  async function queryMarker<T>(): Promise<T[]> {
    if (host.outageMs("catalogLock") > 0)
      throw await process.call(lockTimeoutMs, "lock wait", () => refusal("lock timeout", "55P03"));
    const token = await query("read the marker", () => host.markerToken);
    return token === null ? [] : [{ description: `token ${formatToken(token)} after ` } as T];
  }
  const marker = new MarkerReader({ query: queryMarker }, () => undefined, process.clock.now);
  const stallProbes = modelStallProbes(cluster, host);

  return {
    async observe(_isRoutine, expectedMarker) {
      const seen = await process.askSupervisor("status", () =>
        process.hasPostmaster ? observe(host) : unreachable("no server"),
      );
      if (!seen.reachable) return seen;
      return marker.find({ timeline: seen.timeline ?? 0, inRecovery: seen.inRecovery === true }, expectedMarker).then(
        (markerToken) => ({ ...seen, markerToken }),
        () => unreachable("could not read the promotion marker"),
      );
    },
    async pledge({ waitLsn, waitMs, deadlineMs, recorded, expectedMarker, keepsDelay }) {
      const delayMs = host.applyDelayMs;
      if (waitLsn !== null && keepsDelay !== true)
        await process.until(
          connected(() => host.replayed >= fromLsn(waitLsn)),
          waitMs,
        );
      await step("pledge", () => requireRecovery(true));
      await recorded;
      const lastPrimaryLsn = host.upstream && toLsn(host.upstream.sent);
      await edit(["data", "wal"], "end the receiver", () => {
        reload();
        host.readsArchive = false;
        host.point(0);
        if (delayMs === 0 || keepsDelay !== true) host.resumeReplay();
      });
      if (hasHandedWal(host)) host.wake();
      if (delayMs > 0 && keepsDelay !== true && !host.isReplayHeld)
        await step("lift the delay", () => host.afterWrites(tableVolumes, 1, () => (host.replayed = host.flushed)));
      if (delayMs === 0 || keepsDelay !== true) await waitFor(() => host.replayDone, deadlineMs, "PLEDGE_NOT_PROVEN");
      host.handed = null;
      const end = await step("prove the pledge", () => ({ lsn: toLsn(host.replayed), timeline: host.timeline }));
      const markerToken = await marker.find({ ...end, inRecovery: true }, expectedMarker);
      const damagedUpTo = keepsDelay === true ? null : await stallProbes.damage.damagedUpTo();
      return { ...end, lastPrimaryLsn, markerToken, ...(damagedUpTo && { damagedUpTo }) };
    },
    handedWal: modelHandedWal(cluster, process, step),
    async promote(deadlineMs, parentTimeline = null, newestTimeline = 1, onProgress) {
      await step("promotion", () => {
        host.newestTimeline = Math.max(host.newestTimeline, newestTimeline);
        if (host.phase === "recovery") {
          host.files?.forgetBypassed(host.timeline, host.replayed);
          host.files?.reserve(newestTimeline);
        }
        host.promote();
      });
      const isCrawling = host.volumes.isSick(serverVolumes) && !host.volumes.isHung(serverVolumes);
      if (host.phase === "promoting" && (isCrawling || cluster.world.nowMs < host.promotionAdvancesUntilMs))
        onProgress?.();
      await waitFor(() => host.phase === "primary", deadlineMs, "PROMOTION_NOT_DONE");
      return { timeline: host.branch.timeline, forkLsn: toLsn(forkFrom(host.branch, parentTimeline)) };
    },
    leftTimelineAt: (_timeline, earlier) => toLsn(forkFrom(host.branch, earlier)),
    async findFileAhead({ endLsn }) {
      // A large database takes long to read.
      const meanMs = cluster.chance(0.1) ? 3 * cluster.world.knobs.leaseMs : cluster.knobs.stepMeanMs;
      const takesMs = Math.min(cluster.delay(meanMs), longestPageSearchMs);
      await process.afterWrite(tableVolumes, () => process.call(takesMs, "read the data pages", () => undefined));
      if (!host.pages.hasPageAfter(fromLsn(endLsn))) return null;
      cluster.marks.foundPageAhead++;
      return "base/1/2";
    },
    follow,
    followViaConfigFile: follow,
    async setSyncList(list, deadlineMs) {
      await edit(["data"], "set the list", () => {
        reload();
        cluster.observer.settingList(host, list);
        if (list.endsInherited) host.inheritedList = null;
        // The model lets the non-members confirm every commit at once, which is the worst case for an election.
        setList(cluster, host, host.inheritedList === null ? list : { members: [], acks: 0 });
      });
      await waitFor(() => listInForce(host), deadlineMs, "SYNC_LIST_NOT_PROVEN");
      return step("list is in force", () => host.inheritedList?.acks);
    },
    async writeMarker({ token, disablesSubscriptions }) {
      try {
        const at = await step("marker", () => {
          requireRecovery(false);
          if (!host.isLive()) throw refusal("the lease has expired", "25006");
          if (cluster.faults.blocksMarker(host)) throw refusal("lock timeout", "55P03");
          if (compareTokens(host.markerToken ?? token, token) > 0)
            throw new ServerError("MARKER_OUTDATED", "newer marker");
          host.writeMarker(token);
          if (disablesSubscriptions) cluster.observer.disabledSubscriptions(host);
          return host.written;
        });
        await waitFor(() => host.flushed >= at, writeTimeoutMs, "SERVER_DEADLINE");
        await step("marker is written", () => undefined);
      } finally {
        marker.invalidate();
      }
    },
    writeRecord: () => process.step(0, "write a record", () => undefined).then(writeRecord),
    probeCommit: async (_markerKey, leastDeadlineMs = 0) =>
      void (await writeRecord(Math.max(writeTimeoutMs, leastDeadlineMs), true)),
    describeUnlogged: async () => [],
    tableVolumes: async () =>
      cluster.knobs.hasSeparateVolumes ? tableVolumes.map((kind) => testableVolume(process, kind)) : [],
    async checkpoint(onProgress) {
      let buffersLeft = 1_000_000;
      await step("checkpoint", () => host.writeBuffers(() => (buffersLeft = 0)));
      while (
        buffersLeft > 0 &&
        !(await process.until(
          connected(() => buffersLeft === 0),
          1000,
        ))
      ) {
        if (!host.volumes.isHung(tableVolumes)) onProgress?.(--buffersLeft);
      }
      return writeRecord();
    },
    // Slower than a real answer, because the agent polls this without backing off.
    isFlushedBy: (list, lsn) =>
      process.call(
        15,
        "flushed",
        connected(() => (confirmedBy(host, list) ?? -1) >= fromLsn(lsn)),
      ),
    maintainSlots: ({ token, members, isChosen, predecessor = 0, renamesOnlyPredecessor }) =>
      query("slots", () => {
        if (renamesOnlyPredecessor) return void host.slots.add(memberSlotName(predecessor, token));
        host.slots = new Set(members.map(({ id }) => memberSlotName(id, token)));
        for (const session of host.downstreams.values()) {
          const name = session.standby.primarySlotName;
          if (isChosen && host.phase !== "primary" && !host.slots.has(name)) endSession(cluster, session);
          else host.slots.add(name);
        }
      }),
    ...(cluster.knobs.retention && { slotAccess: modelSlotAccess(cluster, process) }),
    upstreamAccess: modelUpstreamAccess(cluster, process, (name, effect) =>
      step(name, () => {
        requireRecovery(true);
        reload();
        effect();
      }),
    ),
    stallProbes,
    keepLogicalSlots: async () => ({ hasFailoverSlots: false, foreign: [] }),
    probeConnection: () => process.askSupervisor("connect", () => undefined),
    countCommits: (piece) => step("count commits", () => fromLsn(piece.endLsn) - fromLsn(piece.fromLsn)),
    countClients: () => query("count clients", () => 0),
    terminateReaders: async () => 0,
    holdTransactions: () => query("hold transactions", () => undefined),
    openTransactions: () => query("list transactions", () => []),
    inspect: () => Promise.reject(refusal("the model runs no SQL", "0A000")),
    close: async () => undefined,
  };
}

/** A slow volume keeps completing the writes of other processes. */
function testableVolume(process: Process, kind: VolumeKind): TestableVolume {
  const { host, world } = process;
  return {
    name: kind,
    write: () =>
      process.afterWrite([kind], () =>
        process.call(host.outageMs("storageStall") + 1, `probe ${kind}`, () => undefined),
      ),
    completedWrites: () =>
      Math.floor(
        world.nowMs /
          (host.outageMs("storageStall") > 0 ? Number.POSITIVE_INFINITY : Math.max(1, host.volumes.writeMs([kind]))),
      ),
  };
}

function receiveLsn(host: AgentHost): Lsn | null {
  if (host.streamedInLife !== host.life) return null;
  return toLsn(Math.max(host.streamedEnd ?? host.flushed, host.receivedPastHole ?? 0));
}

function observe(host: AgentHost): ServerObservation {
  const { phase, upstream, listOnDisk, timeline, replayDone } = host;
  const inRecovery = phase !== "primary";
  const primaryConninfo = host.conninfo === 0 ? "" : host.primaryConninfo;
  if (phase === "stopping") return unreachable("the database system is shutting down");
  const collations = host.cluster.knobs.upgradesSystems ? { libc: host.libc } : {};
  if (!host.reachable) {
    const seen = { ...unreachable("the database system is starting up", rejectingState), primaryConninfo, collations };
    if (!host.isReplayIdle) return seen;
    const endLsn = toLsn(host.replayed);
    if (!host.isShort) return { ...seen, inRecovery, replayDone, replayLsn: endLsn, timeline };
    return { ...seen, replayDone, shortWal: { endLsn, timeline, minRecoveryLsn: toLsn(host.pages.minRecoveryAt) } };
  }
  if (host.outageMs("failedLogin") > 0)
    return { ...unreachable("too many clients", "53300"), inRecovery: inRecovery && null };
  // WAL stays in the buffers while a flush hangs.
  const isStalled = host.hungUntilMs > host.cluster.world.nowMs || host.volumes.isHung(["wal"]);
  const damagedWal = [...host.unsent]
    .filter(([slotName]) => host.slots.has(slotName))
    .map(([slotName, { after, upTo }]) => ({ slotName, lsn: toLsn(after), isRecent: host.redoAt < upTo }));
  const waiting = host.receiverWaitsSinceMs === null ? null : { status: "waiting", latestEndLsn: null };
  return {
    ...unreachable(""),
    reachable: true,
    why: null,
    inRecovery,
    timeline,
    collations,
    replayDone,
    isAtAbandonedSwitch:
      replayDone &&
      waiting === null &&
      host.conninfo !== 0 &&
      host.files?.isAtAbandonedSwitch(timeline, host.replayed) === true,
    hasHandedWal: hasHandedWal(host),
    ...(damagedWal.length > 0 && { damagedWal }),
    primaryConninfo,
    primarySlotName: host.primarySlotName,
    replayLsn: inRecovery ? toLsn(host.replayed) : null,
    receiveLsn: inRecovery ? receiveLsn(host) : null,
    writeLsn: inRecovery ? null : toLsn(isStalled ? host.flushed : host.written),
    flushLsn: inRecovery ? null : toLsn(host.flushed),
    replayDelayMs: host.applyDelayMs,
    replayPaused: host.isReplayPaused,
    lowerThanPrimary: host.stall === "lowerSettings" ? ["max_connections"] : [],
    pendingSettings: host.stall === "lowerSettings" ? ["max_connections"] : [],
    readsArchive: host.readsArchive,
    waitsForArchive: host.stall === "hangingArchive",
    receiver: upstream === null ? waiting : { status: "streaming", latestEndLsn: toLsn(upstream.announced) },
    // Like a real start time, it differs from that of a machine which this one has replaced.
    postmasterStartTime: `${host.id}.${host.life}`,
    synchronousStandbyNames: host.inheritedList
      ? formatInheritedList(host.inheritedList)
      : formatSyncList(listOnDisk ?? { members: [], acks: 0 }),
    requiredStandbys: listOnDisk?.acks ?? 0,
    ...(!inRecovery && { commitLsn: toLsn(Math.max(host.branch.lastCommitAt, host.branch.forkAt)) }),
  };
}
