/** Tests whether a member's ports can be reached. PostgreSQL logs no error for a connection that sends nothing. */
import { splitAddress } from "../../control/diagnosis/view.js";
import type { Member } from "../../control/state/member.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { describeSocketError } from "../../transport/connection.js";
import { dial } from "../../transport/dialing.js";

interface Endpoint {
  readonly host: string;
  readonly port: number;
}

/** Returns null if the port answers, or if only libpq can tell where `dsn` leads. */
export async function whyNoConnection(dsn: string, timeoutMs: number): Promise<string | null> {
  const server = endpointOf(dsn);
  const error = server && (await tryConnection(server, timeoutMs));
  return error && describeSocketError(error);
}

/** True if the member's host answers that nothing listens on its server's port, nor on its agent's. */
export async function refusesConnections(
  { dsn, address }: Pick<Member, "dsn" | "address">,
  timeoutMs: number,
): Promise<boolean> {
  return (await isRefused(dsn, timeoutMs)) && isRefusal(await tryConnection(splitAddress(address), timeoutMs));
}

/** True if the host answers that nothing listens on the port. */
export async function isRefused(dsn: string, timeoutMs: number): Promise<boolean> {
  const server = endpointOf(dsn);
  return server !== null && isRefusal(await tryConnection(server, timeoutMs));
}

/** If a host name has several addresses, the process may be listening on one that did not answer. */
function isRefusal(error: NodeJS.ErrnoException | null): boolean {
  return error instanceof AggregateError ? error.errors.every(isRefusal) : error?.code === "ECONNREFUSED";
}

function endpointOf(dsn: string): Endpoint | null {
  const parameters = parseConninfo(dsn);
  const host = parameters.get("hostaddr") || parameters.get("host") || "";
  const port = Number(parameters.get("port") || process.env.PGPORT || 5432);
  const isTcp = /^[^/@,][^,]*$/.test(host) && Number.isInteger(port) && port > 0 && port < 65_536;
  return isTcp && !parameters.has("service") ? { host, port } : null;
}

/** Returns the error, or null if the connection was accepted. */
function tryConnection({ host, port }: Endpoint, timeoutMs: number): Promise<Error | null> {
  return new Promise((resolve) => {
    const end = (error: Error | null) => {
      clearTimeout(timer);
      socket.destroy();
      resolve(error);
    };
    // If this process was frozen, the answer may be waiting. The immediate lets it be read first.
    const timer = setTimeout(() => setImmediate(end, new Error(`no answer at ${host}:${port}`)), timeoutMs);
    const socket = dial(host, port, null, () => end(null));
    socket.on("error", end);
  });
}
