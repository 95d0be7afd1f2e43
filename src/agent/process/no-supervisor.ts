/** An agent without a PostgreSQL server has no supervisor either: no lease word, and standard error for a log. */
import { AgentError } from "../errors.js";
import type { Link } from "./supervisor-link.js";

async function refuse(): Promise<never> {
  throw new AgentError("no-supervisor", "this node has no server and therefore no shared-memory lease");
}

/** The service manager takes what is said there. */
export const noSupervisor: Link = {
  log: (level, message) => void process.stderr.write(`pg_replica: ${level}: ${message}\n`),
  stamp: refuse,
  token: refuse,
  renew: refuse,
  open: refuse,
  expire: refuse,
  replay: refuse,
  status: refuse,
  holdConnections: () => undefined,
  admitConnections: () => undefined,
  allowRepair: () => undefined,
  stopServer: () => undefined,
};
