/** Builds the reconciler with the steps that only it performs: pledging, promoting, switching over and rejoining. */

import type { RepairCause } from "../control/failover/decisions.js";
import type { CommandBody } from "../control/state/entries.js";
import type { Transport } from "../transport/types.js";
import type { RaftDriver } from "./consensus/raft-driver.js";
import type { ReadBarrier } from "./consensus/read-barrier.js";
import { type NodeContext, withServer } from "./context.js";
import type { Environment, Network } from "./environment.js";
import type { ExitNotice } from "./failover/exit-notice.js";
import type { Upstream } from "./failover/follow.js";
import { Pledger } from "./failover/pledge.js";
import { Promoter } from "./failover/promote.js";
import { proposeOrWarn, Reconciler } from "./failover/reconciler.js";
import { Rejoiner } from "./failover/rejoin.js";
import { Switchover } from "./failover/switchover.js";
import { Tracker } from "./failover/tracker.js";
import { WalTaker } from "./failover/wal-handover.js";
import type { Contained } from "./optional-components.js";
import type { GossipTable } from "./peers/gossip.js";
import type { Outbox } from "./peers/outbox.js";
import type { QuorumStatus } from "./peers/quorum-status.js";
import type { Retention } from "./retention/retention.js";
import type { RunningFeatures } from "./running-features.js";
import { Cancellation } from "./runtime/cancellation.js";
import type { ConnectionHold } from "./server/connection-hold.js";
import { DataCheck } from "./server/data-check.js";
import type { HealthMonitor } from "./server/health.js";
import type { Hooks } from "./server/hooks.js";
import type { LeaseKeeper } from "./server/lease.js";
import type { ServerMonitor } from "./server/monitor.js";
import type { NodeRecord } from "./server/node-record.js";
import type { Shutdown } from "./server/shutdown.js";
import type { SlotKeeper } from "./server/slots.js";
import type { StallMonitor } from "./server/stall-monitor.js";
import type { ServerStatus } from "./server/status.js";
import { SyncStandbys } from "./server/sync-standbys.js";
import type { VolumeMonitor } from "./server/volumes.js";

interface StepsOptions {
  readonly network: Network;
  readonly transport: Transport;
  readonly outbox: Outbox;
  readonly driver: RaftDriver;
  readonly readBarrier: ReadBarrier;
  readonly gossipTable: GossipTable;
  readonly quorumStatus: QuorumStatus;
  readonly poolers: RunningFeatures;
  readonly serverStatus: ServerStatus;
  readonly record: NodeRecord;
  readonly lease: LeaseKeeper;
  readonly unfit: () => string | null;
  readonly hooks: Hooks;
  readonly connectionHold: ConnectionHold;
  readonly exitNotice: ExitNotice;
  readonly volumes: VolumeMonitor;
  readonly health: HealthMonitor;
  readonly slots: SlotKeeper;
  readonly retention: Pick<Retention, "takeOver" | "beforeSwitchover">;
  readonly upstream: Upstream;
  readonly serverMonitor: ServerMonitor;
  readonly shutdown: Shutdown;
  readonly rejoinGivenUp: string;
  readonly hasRecloneFailed: boolean;
  readonly stalls: Contained<StallMonitor>;
}

export function createReconciler(
  env: Pick<Environment, "server" | "link" | "store" | "postmaster" | "dataDirectory">,
  context: NodeContext,
  options: StepsOptions,
): { readonly reconciler: Reconciler; readonly dataCheck: DataCheck } {
  const { link, store } = env;
  const { network, transport, outbox, driver, readBarrier, gossipTable, quorumStatus, poolers } = options;
  const { serverStatus, record, lease, unfit, hooks, connectionHold, exitNotice } = options;
  const {
    volumes,
    health,
    slots,
    retention,
    upstream,
    serverMonitor,
    shutdown,
    rejoinGivenUp,
    hasRecloneFailed,
    stalls,
  } = options;
  const propose = (command: CommandBody) => proposeOrWarn(context, command);
  const onPassDue = () => reconciler.kick();
  const cancellation = new Cancellation();
  const syncList = new SyncStandbys(env.server, context.clock);
  const switchover = new Switchover(
    withServer(env, {
      ...context,
      postmaster: env.postmaster,
      hooks,
      poolers,
      retention,
      health,
      exitNotice,
      serverMonitor,
      shutdown,
      cancellation,
      propose,
    }),
  );
  const walTaker = new WalTaker(
    withServer(env, { ...context, network, transport, outbox }),
    serverMonitor,
    cancellation,
  );
  const onVerdict = () => {
    pledger.repeatReport();
    onPassDue();
  };
  const { dataDirectory } = env;
  const dataCheck: DataCheck = new DataCheck(
    withServer(env, { ...context, dataDirectory, record, serverStatus, serverMonitor, onVerdict }),
  );
  const pledger = new Pledger(withServer(env, { ...context, outbox, volumes, dataCheck, record, serverMonitor }));
  const promoter = new Promoter(
    withServer(env, {
      ...context,
      link,
      store,
      lease,
      hooks,
      connectionHold,
      gossipTable,
      slots,
      retention,
      record,
      serverMonitor,
      syncList,
      unfit,
      propose,
      onPassDue,
      wakeClients: () => poolers.wakeClients(),
    }),
  );
  const rejoiner = new Rejoiner(
    withServer(env, {
      ...context,
      network,
      rejoinGivenUp,
      hasRecloneFailed,
      volumes,
      record,
      serverMonitor,
      shutdown,
      propose,
      unlessUrgent: <T>(work: Promise<T>) => reconciler.unlessUrgent(work),
      noteRepair: async (cause: RepairCause) => stalls.component()?.refusals.noteRepair(cause),
      postponePoll: (ms: number) => reconciler.postponePoll(ms),
    }),
  );
  const restartServer = () => reconciler.restartServer();
  const tracker = new Tracker(
    withServer(env, { ...context, network, record, serverMonitor, upstream, rejoiner, onPassDue, restartServer }),
  );
  // No repair, and so no re-clone, rests on the observations of a monitor that is failing.
  const repairs = () => ({
    sample: stalls.evidence(({ sample }) => sample),
    endReceiver: (pid: number) => stalls.run((monitor) => monitor.endReceiver(pid)),
    refetch: () => stalls.run((monitor) => monitor.refetch()),
  });
  const inputs = {
    serverStatus,
    serverMonitor,
    record,
    lease,
    driver,
    readBarrier,
    quorumStatus,
    volumes,
    dataCheck,
    stalls: repairs,
  };
  const steps = { switchover, shutdown, walTaker, pledger, promoter, syncList, upstream, rejoiner, tracker };
  const reconciler: Reconciler = new Reconciler(
    withServer(env, { ...context, ...inputs, ...steps, rejoinGivenUp, link, outbox, cancellation }),
  );
  return { reconciler, dataCheck };
}
