/** The last step of `prepare`: decides whether the server may start outside recovery. */
import { isServerRunning } from "../../postgres/server/postmaster.js";
import {
  awaitsRestartPermit,
  discardStartTicket,
  hasStartTicket,
  prepareAdoptedStart,
} from "../../postgres/server/primary-start.js";
import type { Terminal } from "../output/terminal.js";
import { VoteOnlyAgent } from "./vote-only.js";

/** Returns true if a restart in place was planned, but the server is to start as a standby. */
export async function preparePrimaryStart(pgdata: string, stateDir: string, terminal: Terminal): Promise<boolean> {
  // An existing ticket may come from a snapshot, after which the server has written more WAL.
  discardStartTicket(stateDir);
  if (await prepareAdoptedStart(pgdata, stateDir)) {
    terminal.note("the adopted database starts without recovery, to keep its unlogged tables");
    return false;
  }
  if (!(await awaitsRestartPermit(pgdata, stateDir))) return false;
  terminal.note("asking the cluster for permission to restart as the primary");
  const warn = (text: string) => terminal.note(`warning: ${text}`);
  await new VoteOnlyAgent({ stateDir, claimFor: pgdata, warn }).finished;
  return !hasStartTicket(stateDir) && !isServerRunning(pgdata);
}
