/** The link of an agent that has no server, and therefore no supervisor or lease. It logs to standard error. */
import { AgentError } from "../errors.js";
import type { Link } from "../link.js";

async function refuse(): Promise<never> {
  throw new AgentError("no-supervisor", "this node has no server and therefore no shared-memory lease");
}

/** The service manager collects standard error. */
export const noSupervisor: Link = {
  log: (level, message) => void process.stderr.write(`pg_replica: ${level}: ${message}\n`),
  stamp: refuse,
  token: refuse,
  renew: refuse,
  open: refuse,
  expire: refuse,
  replay: refuse,
  status: refuse,
  setSuccessors: refuse,
  holdConnections: () => undefined,
  admitConnections: () => undefined,
  allowRepair: () => undefined,
  stopServer: () => undefined,
};
