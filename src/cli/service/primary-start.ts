/** The last step of `prepare`: decides whether the server may start outside recovery. */
import { join } from "node:path";
import { cleanShutdownLsn, discardStartTicket, prepareAdoptedStart } from "../../postgres/server/primary-start.js";
import { restartNoteFile } from "../../postgres/types.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import type { Terminal } from "../output/terminal.js";
import { VoteOnlyAgent } from "./vote-only.js";

export async function preparePrimaryStart(pgdata: string, stateDir: string, terminal: Terminal): Promise<void> {
  // An existing ticket may come from a snapshot, after which the server has written more WAL.
  discardStartTicket(stateDir);
  if (await prepareAdoptedStart(pgdata, stateDir)) {
    terminal.note("the adopted database starts without recovery, to keep its unlogged tables");
    return;
  }
  if (!readFileIfThere(join(stateDir, restartNoteFile)) || (await cleanShutdownLsn(pgdata)) === null) return;
  terminal.note("asking the cluster for permission to restart as the primary");
  const warn = (text: string) => terminal.note(`warning: ${text}`);
  await new VoteOnlyAgent({ stateDir, claimFor: pgdata, warn }).finished;
}
