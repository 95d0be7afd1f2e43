/** Tests whether a server's port can be reached. PostgreSQL logs no error for a connection that sends nothing. */
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { describeSocketError } from "../../transport/connection.js";
import { dial } from "../../transport/dialing.js";

/** Returns null if the port answers, or if only libpq can tell where `dsn` leads. */
export async function whyNoConnection(dsn: string, timeoutMs: number): Promise<string | null> {
  const parameters = parseConninfo(dsn);
  const host = parameters.get("hostaddr") || parameters.get("host") || "";
  const port = Number(parameters.get("port") || process.env.PGPORT || 5432);
  const isTcp = /^[^/@,][^,]*$/.test(host) && Number.isInteger(port) && port > 0 && port < 65_536;
  if (!isTcp || parameters.has("service")) return null;
  return new Promise((resolve) => {
    const end = (cause: string | null) => {
      clearTimeout(timer);
      socket.destroy();
      resolve(cause);
    };
    // If this process was frozen, the answer may be waiting. The immediate lets it be read first.
    const timer = setTimeout(() => setImmediate(end, `no answer at ${host}:${port}`), timeoutMs);
    const socket = dial(host, port, null, () => end(null));
    socket.on("error", (error) => end(describeSocketError(error)));
  });
}
