/** Both ends of a WAL handover on the server model. A record is one byte, which names the branch that it is on. */

import type { Postmaster } from "../../../src/agent/environment.js";
import { withTimeout } from "../../../src/agent/runtime/clock.js";
import { ServerError } from "../../../src/postgres/errors.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import type { AppMessage, Streams } from "../../../src/transport/types.js";
import type { AgentProcess } from "../agent/agent-process.js";
import type { AgentHost } from "../agent/host.js";
import type { Process } from "../agent/process.js";
import type { Cluster } from "../cluster/cluster.js";
import { type Branch, branchAt, commonEnd, fromLsn, toLsn } from "../postgres/wal.js";
import { apparentEnd } from "../postgres/wal-loss.js";

/** The branches that have been read, in each cluster. */
const branchLists = new WeakMap<object, Branch[]>();
const damaged = 255;

function branchesOf(cluster: object): Branch[] {
  return branchLists.getOrInsertComputed(cluster, () => []);
}

export function modelWalReader(
  process: Process,
): Pick<Postmaster, "findWalEnd" | "findReceivedWal" | "readWal" | "streamWal"> {
  const { host } = process;
  const { cluster } = host;
  /** A promotion keeps the segments of the timeline that it leaves. */
  const hasWal = (timeline: number, end: number) =>
    !(host.hasLostCheckpoint && !host.reachable) &&
    host.written >= end &&
    [host.branch, branchAt(host.branch, end)].some((branch) => branch.timeline === timeline);
  const foundEnd = () => apparentEnd(host.hole, host.written, host.redoAt);
  const read = <T>(timeline: number, end: number, name: string, effect: () => T): Promise<T> =>
    process.afterWrite(["wal"], () =>
      process.call(
        host.outageMs("storageStall") + (name === "read WAL" ? cluster.knobs.handoverPieceMs : 0.5),
        name,
        () => {
          if (!hasWal(timeline, end)) throw new Error("the WAL is gone");
          return effect();
        },
      ),
    );
  const reader: ReturnType<typeof modelWalReader> = {
    async *streamWal(timeline, from, to) {
      for (let at = fromLsn(from); at < fromLsn(to);) {
        const piece = await reader.readWal(timeline, toLsn(at), to);
        at += piece.length;
        yield piece;
      }
    },
    findWalEnd: (timeline, from) =>
      // The WAL of a bad disk can end before a standby's.
      read(
        timeline,
        Math.min(fromLsn(from), host.lostRecords?.after ?? Number.POSITIVE_INFINITY),
        "find the end of the WAL",
        () => ({
          endLsn: toLsn(foundEnd()),
          commitLsn: toLsn(Math.max(fromLsn(from), Math.min(foundEnd(), host.branch.lastCommitAt))),
        }),
      ),
    findReceivedWal: (timeline, from, receivedLsn) =>
      read(timeline, fromLsn(from), "find the end of the received WAL", () => {
        const newest = branchAt(host.branch, host.written).timeline;
        if (newest > timeline) throw new Error("the WAL ends on a later timeline");
        if (newest < timeline) return null;
        const end = Math.max(foundEnd(), fromLsn(from));
        const had = Math.max(receivedLsn === null ? 0 : fromLsn(receivedLsn), host.pages.minRecoveryAt);
        return { endLsn: toLsn(end), damagedUpTo: had > end ? toLsn(had) : null };
      }),
    readWal: (timeline, from, to) =>
      read(timeline, fromLsn(to), "read WAL", () => {
        const branches = branchesOf(cluster);
        const branch = branchAt(host.branch, fromLsn(to));
        if (!branches.includes(branch)) branches.push(branch);
        host.flushed = Math.max(host.flushed, fromLsn(to));
        const length = Math.min(fromLsn(to) - fromLsn(from), cluster.knobs.handoverRecords);
        const bytes = new Uint8Array(length).fill(branches.indexOf(branch));
        const { hole } = host;
        if (hole !== null && fromLsn(from) < hole.upTo && fromLsn(from) + length > hole.after) {
          // A file that was cut reads as zeros once the server has written past the cut.
          if (hole.how === "removed" || (hole.how === "cut" && host.written <= hole.upTo))
            throw new Error("the WAL is gone");
          bytes.fill(damaged, Math.max(0, hole.after - fromLsn(from)));
        }
        const isLast = fromLsn(from) + length === fromLsn(to);
        const { damagedOfferChance } = cluster.knobs;
        if (isLast && damagedOfferChance > 0 && cluster.random.chance(damagedOfferChance)) bytes[length - 1] = damaged;
        return bytes;
      }),
  };
  return reader;
}

/** A stream ends with either process, and falls silent with the link. */
export function modelStreams(cluster: Cluster, process: AgentProcess): Streams {
  const { world, id, clock } = process;
  const oneWayMs = 1 + process.knobs.roundTripMs / 2;
  const open: Streams["open"] = (from, request) => {
    const peer = cluster.processes[from];
    const arrived: number[] = [];
    let isOpen = true;
    let heardAtMs = clock.now();
    let wake: (() => void) | undefined;
    const isLinked = () => isOpen && process.isAlive && world.linked(id, from) && world.linked(from, id);
    peer?.later(3 * oneWayMs, "stream WAL", async () => {
      for await (const piece of (isLinked() && peer.events?.onStream?.(id, request)) || []) {
        if (!isLinked()) return;
        arrived.push(...piece);
        process.later(oneWayMs, "streamed WAL", () => wake?.());
      }
    });
    const read = async () => {
      const woken = new Promise<void>((resolve) => {
        wake = resolve;
      });
      if (arrived.length === 0) await withTimeout(clock, 50, woken);
      if (arrived.length > 0) heardAtMs = clock.now();
      else isOpen &&= peer?.isAlive === true && clock.now() - heardAtMs < world.knobs.leaseMs / 2 + 4 * oneWayMs;
      if (!isOpen) throw new Error("the connection was closed");
      return Uint8Array.from(arrived.splice(0, cluster.knobs.handoverRecords));
    };
    const close = () => {
      isOpen = false;
    };
    return { read, close };
  };
  return { leastBytes: 6, open };
}

export function modelHandedWal(
  cluster: Cluster,
  process: Process,
  step: (name: string, effect: () => void) => Promise<void>,
): LocalServer["handedWal"] {
  const { host } = process;
  return {
    write: ({ timeline, fromLsn: at, bytes, endLsn }) =>
      process.afterWrite(["wal"], () =>
        step("write handed WAL", () => {
          if (host.newestTimeline > timeline) throw new ServerError("SERVER_STATE", "a later timeline is known");
          host.handed = { timeline, end: fromLsn(endLsn) };
          const branch = branchesOf(cluster)[bytes[0] ?? damaged];
          const count = bytes.filter((byte) => byte !== damaged).length;
          if (count < bytes.length) cluster.marks.handedWalDamaged++;
          if (count < bytes.length && fromLsn(at) + count < host.written)
            throw new ServerError("SERVER_STATE", "this server has a different, valid record there");
          // Nothing after a gap can be replayed.
          if (branch === undefined || fromLsn(at) > host.written) return;
          const isItsHistory = host.written <= commonEnd(host.branch, branch);
          const isOnIt = branchAt(host.branch, host.written) === branch;
          process.require(
            host.phase === "recovery" && isItsHistory && isOnIt,
            "corrupt",
            "takes WAL of another history",
          );
          cluster.marks.walHandedOver++;
          host.takeWal(branch, fromLsn(at) + count);
        }),
      ),
    wake: () =>
      step("wake recovery", () => {
        // A startup process that is busy misses the new WAL.
        if (host.replayed === host.knownEnd) host.wake();
        else if (host.knownEnd !== null) cluster.marks.handedWalUnread++;
      }),
  };
}

export function hasHandedWal({ handed, timeline, replayed }: AgentHost): boolean {
  return handed?.timeline === timeline && replayed < handed.end;
}

/** What a node sends if it makes no offer, as when the peers are not authenticated. */
export function withoutOffer(message: AppMessage): AppMessage {
  if (message.kind !== "gossip") return message;
  const { walOffer: _offer, standbyOffer: _standbyOffer, ...gossip } = message.gossip;
  return { ...message, gossip };
}
