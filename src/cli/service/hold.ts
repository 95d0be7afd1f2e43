/** The part of `prepare` that waits while a restore or an upgrade keeps the server down (src/agent/generation/hold.ts). */

import { join } from "node:path";
import { endOrphans } from "../../postgres/prepare/orphans.js";
import { isHeld } from "../../postgres/prepare/state.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { holdFile } from "../../postgres/start-orders.js";
import { CliError, exitCodes } from "../errors.js";
import { cliFeatures } from "../features.js";
import { VoteOnlyAgent } from "./vote-only.js";

/**
 * Runs the held agent until the server may start or must rejoin.
 * @throws CliError
 */
export async function waitWhileHeld(pgdata: string, stateDir: string, warn: (text: string) => void): Promise<void> {
  for (const feature of cliFeatures.parts) await feature.beforeHold?.(pgdata);
  if (isServerRunning(pgdata)) {
    throw new CliError("running", `a server is still running in "${pgdata}"`, "Stop it.", exitCodes.failed);
  }
  await endOrphans(pgdata, warn);
  const agent = new VoteOnlyAgent({ stateDir, order: { duty: "hold" }, warn });
  await agent.finished;
  if (!isHeld(stateDir)) return;
  throw new CliError(
    "held",
    `file "${join(stateDir, holdFile)}" says that this node's data may be from before a restore or upgrade`,
    'If the node has been removed from its cluster, move its data directory aside and run "pg_replica join".',
    exitCodes.failed,
  );
}
