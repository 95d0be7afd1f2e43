/**
 * `StallProbes` on the server model. The repair of a standby that cannot stream is a last resort, and would hide a defect in
 * any rule before it. So the model reports only the stalls that those rules cannot see: a silent receiver, damaged WAL, and a
 * history file that has the number of the upstream's timeline, but is from a promotion that no member remembers.
 */
import type { StandbySample } from "../../../src/control/server/stalls/standby-sample.js";
import type { StallProbes } from "../../../src/postgres/observe/stall-probes-types.js";
import type { AgentHost } from "../agent/host.js";
import type { Cluster } from "../cluster/cluster.js";
import { admittingUpstream, endSession, type Session } from "../postgres/replication.js";
import { toLsn } from "../postgres/wal.js";

export function modelStallProbes(cluster: Cluster, host: AgentHost): StallProbes {
  const hasConflictingHistory = (): boolean => {
    const upstream = cluster.servers[host.conninfo];
    if (!upstream?.files || !host.files) return false;
    return !["", upstream.files.historyOf(upstream.timeline)].includes(host.files.historyOf(upstream.timeline));
  };
  /** Like `WalDamage`, remembers how far the server had received before it was told to fetch the WAL again. */
  let forgotten: { readonly timeline: number; readonly at: number } | null = null;
  const awaitedLsn = () =>
    forgotten?.timeline === host.timeline && host.flushed < forgotten.at ? toLsn(forgotten.at) : null;
  const unreplayable = () =>
    host.receivedPastHole !== null && host.replayed < host.receivedPastHole ? toLsn(host.receivedPastHole) : null;
  const damagedUpTo = (): string | null => {
    const lost = cluster.servers[host.conninfo]?.lostWal;
    return lost?.how === "damaged" && host.written < lost.upTo ? toLsn(lost.upTo) : unreplayable();
  };
  const refetch = async () => {
    if (host.receivedPastHole !== null) forgotten = { timeline: host.timeline, at: host.receivedPastHole };
    host.receivedPastHole = null;
  };
  const parked = (): StandbySample => ({
    replayLsn: toLsn(host.replayed),
    receiveLsn: damagedUpTo(),
    isPaused: false,
    hasUpstream: true,
    hasRestoreCommand: false,
    retryIntervalMs: cluster.knobs.reconnectMs,
    waitEvent: "RecoveryRetrieveRetryInterval",
    startup: null,
    receiver: null,
  });
  /** The receivers that the agent has seen. The index is the PID. */
  const receivers: Session[] = [];
  const silent = (session: Session): StandbySample => {
    if (receivers.at(-1) !== session) receivers.push(session);
    return {
      ...parked(),
      receiveLsn: toLsn(host.flushed),
      waitEvent: host.replayed === host.flushed ? "RecoveryWalStream" : null,
      receiver: { pid: receivers.length - 1, status: "streaming", latestEndLsn: null, isStopped: false },
    };
  };
  return {
    async standby() {
      if (host.stall === "silentReceiver" && host.upstream !== null) return silent(host.upstream);
      return host.replayDone && (hasConflictingHistory() || damagedUpTo() !== null) ? parked() : null;
    },
    couldStream: async () => admittingUpstream(cluster, host) !== null,
    damage: { damagedUpTo: async () => awaitedLsn() ?? damagedUpTo(), awaitedLsn, refetch },
    recoveryConflict: async () => "none",
    receiverSocket: async () => null,
    endReceiver(pid) {
      const session = receivers[pid];
      if (session !== undefined) endSession(cluster, session);
    },
    archiver: async () => null,
  };
}
