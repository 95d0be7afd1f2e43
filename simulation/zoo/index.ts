/** The bug zoo: a checker that never saw a bug proves nothing. */

import { agent } from "./agent.js";
import { configuration } from "./configuration.js";
import { crashes } from "./crashes.js";
import { elections } from "./elections.js";
import { exitNotice } from "./exit-notice.js";
import { failover } from "./failover.js";
import { generations } from "./generations.js";
import { lease } from "./lease.js";
import { liveness } from "./liveness.js";
import { membership } from "./membership.js";
import type { Mutant } from "./mutant.js";
import { operations } from "./operations.js";
import { persistence } from "./persistence.js";
import { reads } from "./reads.js";
import { replication } from "./replication.js";
import { restarts } from "./restarts.js";
import { returns } from "./returns.js";
import { sickNodes } from "./sick-nodes.js";
import { sites } from "./sites.js";
import { snapshots } from "./snapshots.js";
import { standby } from "./standby.js";
import { storage } from "./storage.js";
import { switchover } from "./switchover.js";
import { walLoss } from "./wal-loss.js";

export type { Mutant } from "./mutant.js";

import { retention } from "./retention.js";
import { streams } from "./streams.js";

export const mutants: readonly Mutant[] = [
  ...persistence,
  ...replication,
  ...elections,
  ...membership,
  ...snapshots,
  ...storage,
  ...reads,
  ...lease,
  ...failover,
  ...crashes,
  ...walLoss,
  ...returns,
  ...liveness,
  ...sickNodes,
  ...exitNotice,
  ...switchover,
  ...sites,
  ...standby,
  ...agent,
  ...restarts,
  ...configuration,
  ...retention,
  ...streams,
  ...operations,
  ...generations,
];
