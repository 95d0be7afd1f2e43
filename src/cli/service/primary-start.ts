/** The last step of `prepare`: decides whether the server may start outside recovery. */
import { awaitsRestartPermit, discardStartTicket, prepareAdoptedStart } from "../../postgres/server/primary-start.js";
import type { Terminal } from "../output/terminal.js";
import { VoteOnlyAgent } from "./vote-only.js";

export async function preparePrimaryStart(pgdata: string, stateDir: string, terminal: Terminal): Promise<void> {
  // An existing ticket may come from a snapshot, after which the server has written more WAL.
  discardStartTicket(stateDir);
  if (await prepareAdoptedStart(pgdata, stateDir)) {
    terminal.note("the adopted database starts without recovery, to keep its unlogged tables");
    return;
  }
  if (!(await awaitsRestartPermit(pgdata, stateDir))) return;
  terminal.note("asking the cluster for permission to restart as the primary");
  const warn = (text: string) => terminal.note(`warning: ${text}`);
  await new VoteOnlyAgent({ stateDir, claimFor: pgdata, warn }).finished;
}
