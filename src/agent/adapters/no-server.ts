/** The `LocalServer` of a witness or a vote-only agent, which has no PostgreSQL server to observe or control. */
import { ServerError } from "../../postgres/errors.js";
import { unreachable } from "../../postgres/observe/observe.js";
import type { LocalServer } from "../../postgres/types.js";

const why = "a witness has no server";

async function refuse(): Promise<never> {
  throw new ServerError("SERVER_STATE", why);
}

export const noServer: LocalServer = {
  observe: async () => unreachable(why),
  pledge: refuse,
  handedWal: { write: refuse, wake: refuse },
  promote: refuse,
  leftTimelineAt: () => null,
  findFileAhead: refuse,
  follow: refuse,
  followViaConfigFile: refuse,
  setSyncList: refuse,
  writeRecord: refuse,
  isFlushedBy: refuse,
  writeMarker: refuse,
  // A witness has no replication slots.
  maintainSlots: async () => undefined,
  keepLogicalSlots: refuse,
  probeCommit: refuse,
  probeConnection: refuse,
  checkpoint: refuse,
  holdTransactions: refuse,
  openTransactions: refuse,
  describeUnlogged: refuse,
  countCommits: refuse,
  countClients: refuse,
  terminateReaders: refuse,
  inspect: refuse,
  close: async () => undefined,
};
