/** The components that maintain a running server. An agent without a server does not have them. */

import { ConfigApplier, type ConfigContext } from "./config/applier.js";
import { DatabaseKeeper } from "./config/database-keeper.js";
import { DriftMonitor } from "./config/drift-monitor.js";
import { FileKeeper } from "./config/file-keeper.js";
import type { RaftDriver } from "./consensus/raft-driver.js";
import type { ReadBarrier } from "./consensus/read-barrier.js";
import { type NodeContext, withServer } from "./context.js";
import type { Environment, Network } from "./environment.js";
import { divergedWalPruner } from "./failover/diverged-wal.js";
import type { Upstream } from "./failover/follow.js";
import { NodeSaver } from "./membership/node-saver.js";
import type { GossipTable } from "./peers/gossip.js";
import type { Retention } from "./retention/retention.js";
import type { LoopLag } from "./runtime/loop-lag.js";
import { AddressWatch } from "./server/address-watch.js";
import { ArchivePermit } from "./server/archive-permit.js";
import { CollationKeeper } from "./server/collations.js";
import type { HealthMonitor } from "./server/health.js";
import type { Hooks } from "./server/hooks.js";
import { LastingHang } from "./server/lasting-hang.js";
import type { LeaseKeeper } from "./server/lease.js";
import { lostClientsJob } from "./server/lost-clients.js";
import type { SlotKeeper } from "./server/slots.js";
import { SmartStop } from "./server/smart-stop.js";
import { StallMonitor } from "./server/stall-monitor.js";
import type { ServerStatus } from "./server/status.js";
import { SuccessorKeeper } from "./server/successors.js";
import type { VolumeMonitor } from "./server/volumes.js";

interface AttachedServerOptions {
  readonly loop: LoopLag;
  readonly network: Network;
  readonly driver: RaftDriver;
  readonly readBarrier: ReadBarrier;
  readonly gossipTable: GossipTable;
  readonly serverStatus: ServerStatus;
  readonly isServerUp: () => boolean;
  readonly lease: LeaseKeeper;
  readonly hooks: Hooks;
  readonly volumes: VolumeMonitor;
  readonly health: HealthMonitor;
  readonly slots: SlotKeeper;
  readonly retention: Retention;
  readonly upstream: Upstream;
  readonly rejoinGivenUp: string;
  readonly onStall: () => void;
  readonly configuration: () => ConfigContext["configuration"];
}

export type AttachedServer = Readonly<ReturnType<typeof attachedServer>>;

export function attachedServer(
  env: Pick<Environment, "server" | "link" | "store" | "postmaster" | "saveNode" | "hostAddresses">,
  context: NodeContext,
  options: AttachedServerOptions,
) {
  const { link, store, postmaster, saveNode, hostAddresses } = env;
  const { log, clock, config } = context;
  const { loop, network, driver, readBarrier, gossipTable } = options;
  const { serverStatus, isServerUp, lease, volumes, health, slots, retention, upstream } = options;
  const { hooks, rejoinGivenUp, onStall } = options;
  const configuration = options.configuration();
  return {
    applier: new ConfigApplier({ ...context, configuration, network, readBarrier, isServerUp }),
    drift: new DriftMonitor({ ...context, configuration, network, readBarrier, isServerUp }),
    files: new FileKeeper({
      log,
      clock,
      isServerUp,
      // A queued repair can start after `detachServer`, and must not write to a data directory that is being rewound.
      get configuration() {
        return options.configuration();
      },
    }),
    database: new DatabaseKeeper(withServer(env, { ...context, lease })),
    collations: new CollationKeeper(withServer(env, { ...context, serverStatus })),
    nodeSaver: new NodeSaver({ ...context, saveNode, volumes }),
    successors: new SuccessorKeeper({ ...context, link, driver, gossipTable, slots, readBarrier, serverStatus }),
    archivePermit: new ArchivePermit(withServer(env, { ...context, lease })),
    stalls: new StallMonitor(
      withServer(env, {
        ...context,
        store,
        loop,
        isServerUp,
        serverStatus,
        upstream,
        retention,
        rejoinGivenUp,
        onStall,
      }),
    ),
    addresses: new AddressWatch({
      ...context,
      hooks,
      hostAddresses,
      isWritable: () => lease.live && lease.open && !serverStatus.serverGone,
      holdsLease: () => lease.live,
    }),
    lastingHang: new LastingHang({ health, loop, config }),
    lostClients: { tick: lostClientsJob(() => env.server, log) },
    divergedWal: { tick: divergedWalPruner({ ...context, server: env.server }) },
    smartStop: new SmartStop({
      log,
      isStopping: () => !serverStatus.leaving && postmaster.isStopping(),
      countClients: () => env.server.countClients(),
      stopFast: () => postmaster.stop("fast"),
    }),
  };
}
