/** `SlotAccess` on the server model. */

import { walGuard } from "../../../src/control/retention/slot-rules.js";
import { ServerError } from "../../../src/postgres/errors.js";
import type { SlotAccess } from "../../../src/postgres/retention/slot-access-types.js";
import type { Process } from "../agent/process.js";
import type { Cluster } from "../cluster/cluster.js";
import { hostOf } from "../conditions/addresses.js";
import { replicatedOn, segmentAt, segmentSize, segmentsBetween } from "../postgres/slots.js";
import { branchAt, fromLsn, toLsn } from "../postgres/wal.js";

export function modelSlotAccess(cluster: Cluster, process: Process): SlotAccess {
  const { host } = process;
  const { retained } = host;
  const step = <T>(name: string, effect: () => T) =>
    process.step(cluster.delay(Math.min(cluster.knobs.stepMeanMs, 50)), name, () => {
      if (!process.hasPostmaster) throw new ServerError("SERVER_UNREACHABLE", "no server");
      return effect();
    });
  let hasInherited = false;

  /** Queues the predecessors' segments, and returns a warning for each that is missing. */
  function inherit(from: number, ownTimeline: number): string[] {
    const warnings: string[] = [];
    for (const segment of segmentsBetween(from, host.flushed)) {
      if (branchAt(host.branch, segment + segmentSize).timeline >= ownTimeline) continue;
      if (segment >= retained.walStart) retained.ready.add(segment);
      else {
        cluster.retention.accountFor(host, segment, "archiveGapReported");
        warnings.push(`does not have segment ${segment}`);
      }
    }
    return warnings;
  }

  return {
    list: () =>
      step("list slots", () => {
        const inRecovery = host.phase !== "primary";
        return {
          slots: [...retained.slots.values()],
          inRecovery,
          oldReaders: retained.oldReaders,
          lsn: toLsn(inRecovery ? host.replayed : host.flushed),
          replicatedLsn: inRecovery ? null : toLsn(replicatedOn(host)),
          timeline: host.timeline,
          segmentBytes: segmentSize,
          capacity: retained.capacity,
          keepLimitMb: -1,
          removedLsn: null,
          isArchiving: true,
          decodesOnStandby: false,
        };
      }),
    write(slot) {
      const advancesGuard = slot.name === walGuard && retained.slots.has(walGuard);
      const hasRecord = cluster.processes[host.id]?.state.archive !== undefined;
      return step("write a slot", () => {
        if (slot.logical && (host.phase === "primary" || cluster.chance(0.05)))
          throw new ServerError("SERVER_STATEMENT", "could not write the slot");
        retained.put(slot);
        retained.isGuarded ||= advancesGuard && hasRecord;
      });
    },
    drop: (name) => step("drop a slot", () => void retained.slots.delete(name)),
    evict: (name) => step("drop a slot", () => void retained.slots.delete(name)),
    standbyWal: {
      usage: () =>
        step("list segments", () => ({
          segments: segmentsBetween(retained.walStart, host.replayed).map(toLsn),
          segmentBytes: segmentSize,
          ownLsn: toLsn(host.replayed),
          pendingSlotCopies: [],
        })),
      remove: ({ beforeLsn }) =>
        step("remove segments", () => {
          const removed = segmentsBetween(retained.walStart, Math.min(fromLsn(beforeLsn), retained.keptFrom)).length;
          retained.walStart += removed * segmentSize;
          cluster.world.marks.count("segmentGivenUp", removed);
          return removed;
        }),
      requestRestartpoint: async () => undefined,
    },
    endOldReaders: () =>
      step("end old readers", () => {
        if (retained.oldReaders.length === 0) return;
        retained.readerHorizon = null;
        cluster.world.marks.count("oldReaderEnded");
      }),
    logSnapshot: (snapshot) =>
      step("log a snapshot", () => {
        if (host.phase !== "primary" || !host.mayWrite()) throw new ServerError("SERVER_STATEMENT", "no lease");
        const at = cluster.retention.logSnapshot(host, snapshot);
        return { startLsn: toLsn(at - 1), endLsn: toLsn(at), bytes: snapshot.length / 2, digest: "" };
      }),
    readSnapshot: async (_position, { endLsn }) => cluster.retention.loggedSnapshot(host, fromLsn(endLsn)),
    removedCatalogRows: ({ lsn }, from) =>
      step("search the WAL", () => cluster.retention.removedRows(host, fromLsn(from), fromLsn(lsn))),
    create: () => Promise.reject(new ServerError("SERVER_STATEMENT", "the model has no declared slots")),
    mappings: async () => [],
    walStart: async (_position, from) => toLsn(Math.max(retained.walStart, fromLsn(from))),
    async fetchWal(_position, from, dsn, isWanted) {
      if (retained.walStart <= fromLsn(from) || !isWanted()) return;
      await step("fetch WAL", () => {
        const source = cluster.servers[hostOf(dsn)];
        if (!source?.reachable || !host.reaches(source)) throw new Error("could not connect");
        retained.walStart = Math.min(retained.walStart, Math.max(fromLsn(from), source.retained.walStart));
      });
    },
    archive: ({ lsn, timeline }, record, ownTimeline) =>
      step("review the archive queue", () => {
        const warnings = hasInherited || record === undefined ? [] : inherit(fromLsn(record.fromLsn), ownTimeline);
        hasInherited = true;
        const oldest = Math.min(segmentAt(fromLsn(lsn)), ...retained.ready);
        return { record: { fromLsn: toLsn(oldest), fromTimeline: timeline + 1 }, warnings };
      }),
  };
}
