/** Restarts a standby whose replay is held up by something that only a restart ends. */

import { isTurnToRestart } from "../../control/server/restart-turn.js";
import type { NodeContext } from "../context.js";
import type { ServerMonitor } from "./monitor.js";

/** Timeout for a restore_command, which may hang forever if the archive was on the failed host. */
const archivePatienceMs = 5000;

export function restartIfReplayIsHeld(
  { selfId, gossip, log, state, clock }: NodeContext,
  watch: ServerMonitor,
  reconciler: { readonly leaving: boolean; restartServer(): void },
): void {
  // The server comes back with the command disabled.
  if (watch.heldByArchiveForMs >= archivePatienceMs && !reconciler.leaving) {
    log.warning("restore_command is hanging and blocks replay; restarting this server without it");
    reconciler.restartServer();
  }
  // Replay is paused while a setting is lower than the primary's, so readers see stale data and a failover would have
  // to wait for the backlog.
  const waitedMs = watch.lowerThanPrimaryForMs;
  const input = { selfId, gossip, state: state(), now: clock.now() };
  if (waitedMs === 0 || reconciler.leaving || !isTurnToRestart(input, waitedMs)) return;
  const names = watch.last?.lowerThanPrimary.join(", ");
  log.warning(
    `PostgreSQL has paused replay because the primary has a higher ${names}; restarting this server with the primary's settings`,
  );
  reconciler.restartServer();
}
