/**
 * `StallProbes` on the server model. The repair of a standby that cannot stream is a last resort, and would hide a defect in
 * any rule before it. So the model reports only the stalls that those rules cannot see: damaged WAL, and a history file that
 * has the number of the upstream's timeline, but is from a promotion that no member remembers.
 */
import type { StallProbes } from "../../../src/postgres/observe/stall-probes-types.js";
import type { AgentHost } from "../agent/host.js";
import type { Cluster } from "../cluster/cluster.js";
import { admittingUpstream } from "../postgres/replication.js";
import { toLsn } from "../postgres/wal.js";

export function modelStallProbes(cluster: Cluster, host: AgentHost): StallProbes {
  const hasConflictingHistory = (): boolean => {
    const upstream = cluster.servers[host.conninfo];
    if (!upstream?.files || !host.files) return false;
    return !["", upstream.files.historyOf(upstream.timeline)].includes(host.files.historyOf(upstream.timeline));
  };
  const damagedUpTo = (): string | null => {
    const lost = cluster.servers[host.conninfo]?.lostWal;
    return lost?.how === "damaged" && host.written < lost.upTo ? toLsn(lost.upTo) : null;
  };
  return {
    async standby() {
      if (host.phase !== "recovery" || host.upstream !== null || !host.replayDone) return null;
      if (!hasConflictingHistory() && damagedUpTo() === null) return null;
      return {
        replayLsn: toLsn(host.replayed),
        receiveLsn: damagedUpTo(),
        isPaused: false,
        hasUpstream: true,
        hasRestoreCommand: false,
        retryIntervalMs: cluster.knobs.reconnectMs,
        waitEvent: "RecoveryRetrieveRetryInterval",
        startup: null,
        receiver: null,
      };
    },
    couldStream: async () => admittingUpstream(cluster, host) !== null,
    damage: { damagedUpTo: async () => damagedUpTo(), refetch: async () => undefined },
    recoveryConflict: async () => "none",
    receiverSocket: async () => null,
    endReceiver: () => undefined,
    archiver: async () => null,
  };
}
