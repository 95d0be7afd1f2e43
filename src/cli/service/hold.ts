/** The part of `prepare` that waits while a restore or an upgrade keeps the server down (src/agent/generation/hold.ts). */

import { join } from "node:path";
import { endOrphans } from "../../postgres/prepare/orphans.js";
import { isHeld } from "../../postgres/prepare/state.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { discardStartTicket } from "../../postgres/server/primary-start.js";
import { holdFile } from "../../postgres/start-orders.js";
import { CliError, exitCodes } from "../errors.js";
import { cliFeatures } from "../features.js";
import { VoteOnlyAgent } from "./vote-only.js";

/**
 * Runs the held agent until the server may start or must rejoin. Returns false if there was no hold. A start ticket that
 * exists after a hold is the held agent's own.
 * @throws CliError
 */
export async function waitWhileHeld(pgdata: string, stateDir: string, warn: (text: string) => void): Promise<boolean> {
  if (!isHeld(stateDir)) return false;
  for (const feature of cliFeatures.parts) await feature.beforeHold?.(pgdata);
  if (isServerRunning(pgdata)) {
    throw new CliError("running", `a server is still running in "${pgdata}"`, "Stop it.", exitCodes.failed);
  }
  await endOrphans(pgdata, warn);
  discardStartTicket(stateDir);
  const agent = new VoteOnlyAgent({ stateDir, isHeld: true, warn });
  await agent.finished;
  await agent.end();
  if (!isHeld(stateDir)) return true;
  throw new CliError(
    "held",
    `file "${join(stateDir, holdFile)}" says that this node's data may be from before a restore or upgrade`,
    'If the node has been removed from its cluster, move its data directory aside and run "pg_replica join".',
    exitCodes.failed,
  );
}
