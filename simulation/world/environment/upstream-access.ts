/** `UpstreamAccess` on the server model, for servers of either cluster. */
import type { TimelineHistory } from "../../../src/control/standby-cluster/history.js";
import type { RemoteRole } from "../../../src/control/standby-cluster/upstream.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import { parseHistory } from "../../../src/postgres/standby-cluster/remote.js";
import type { UpstreamAccess } from "../../../src/postgres/standby-cluster/types.js";
import { Violation } from "../../engine/violation.js";
import type { Process } from "../agent/process.js";
import type { Cluster } from "../cluster/cluster.js";
import { hostOf } from "../conditions/addresses.js";
import type { Server } from "../postgres/server.js";
import { type Branch, branchAt, commonEnd, fromLsn, holds, toLsn } from "../postgres/wal.js";

export function historyOf(branch: Branch): TimelineHistory {
  const { parent, forkAt, timeline } = branch;
  if (parent === null) return { timeline, ancestors: [] };
  return { timeline, ancestors: [...historyOf(parent).ancestors, { timeline: parent.timeline, lsn: toLsn(forkAt) }] };
}

/** @param step runs a change of the local server, before which it may crash */
export function modelUpstreamAccess(
  cluster: Cluster,
  process: Process,
  step: (name: string, effect: () => void) => Promise<void>,
): UpstreamAccess {
  const { host } = process;
  const ask = <T>(dsn: string, name: string, read: (server: Server) => T) =>
    process.call(1 + cluster.delay(cluster.knobs.shipMeanMs), name, () => {
      const server = cluster.serverAt(hostOf(dsn));
      if (!server?.reachable || !host.reaches(server)) throw new Error("connection refused");
      return read(server);
    });
  const roleOf = (server: Server): RemoteRole =>
    cluster.servers[server.id] === server
      ? { name: `n${server.id}:5432`, inRecovery: server.phase !== "primary", cluster: null }
      : cluster.remote.roleOf(server);
  return {
    askRole: (dsn) => ask(dsn, "ask for the role", roleOf),
    inspect: (dsn) =>
      ask(dsn, "inspect", (server) => ({
        ...roleOf(server),
        dsn,
        systemIdentifier: "1",
        major: 15,
        isWritable: server === cluster.remote.primary || server === cluster.writable,
        waitsForAnyStandby: false,
        history: { ...historyOf(branchAt(server.branch, server.replayed)), lsn: toLsn(server.replayed) },
        ...(server === cluster.remote.primary && cluster.remote.failover && { failover: cluster.remote.failover }),
        startedAt: String(server.life),
        oldestLsn: toLsn(0),
      })),
    keepSlot: (dsn, _name, lsn) => {
      // The members may change before the statement runs.
      const state = cluster.processes[host.id]?.state ?? cluster.truth;
      return ask(dsn, "keep the slot", (server) => {
        const { remote } = cluster;
        if (server === host) return true;
        if (lsn !== null) checkSlot(cluster, state, server, fromLsn(lsn));
        const isNew = remote.slotAt === null;
        remote.slotAt = Math.max(remote.slotAt ?? 0, lsn === null ? 0 : fromLsn(lsn));
        return isNew;
      });
    },
    dropSlot: (dsn) => ask(dsn, "drop the slot", () => undefined),
    localHistory: async (timeline) => {
      const { files, branch, replayed } = host;
      if (timeline === undefined && files !== null) return parseHistory(files.newest, files.historyOf(files.newest));
      let found = branchAt(branch, replayed);
      while (found.parent !== null && found.timeline > (timeline ?? found.timeline)) found = found.parent;
      return historyOf(found);
    },
    hasSameWal: (_own, source, { lsn }) =>
      ask(source.dsn, "compare WAL", (server) => commonEnd(host.branch, server.branch) >= fromLsn(lsn)),
    attach: ({ dsn, slotName, needsPrimary }) =>
      step("point the receiver", () => {
        host.point(0);
        host.primaryConninfo = dsn ?? "";
        host.primarySlotName = slotName;
        host.needsPrimary = needsPrimary;
        if (dsn !== null) host.point(hostOf(dsn));
      }),
  };
}

/** The upstream may recycle everything before the slot, so no running candidate may still need that WAL. */
function checkSlot(cluster: Cluster, state: ControlState, upstream: Server, position: number): void {
  for (const { id, kind, tags } of state.members) {
    if (id !== state.standby?.leader && (kind !== "data" || tags.nofailover || tags.novote)) continue;
    const server = cluster.servers[id];
    if (!server?.reachable || !holds(upstream.branch, upstream.flushed, server.branch, server.flushed)) continue;
    if (server.flushed >= position || server.rejoin !== null) continue;
    throw new Violation(
      "wal-released",
      `the slot releases WAL up to ${position}, but node ${id} is at ${server.flushed}`,
    );
  }
}
