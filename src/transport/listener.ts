/** Listens on the addresses of pg_replica.listen_addresses, read as PostgreSQL reads its own. */

import { createServer, type Server, type Socket } from "node:net";
import { describeError } from "../control/errors.js";
import { errorCode, TransportError } from "./errors.js";

export interface Port {
  /** "*": all; "": none; or a comma-separated list. */
  readonly addresses: string;
  readonly port: number;
  readonly setting: "pg_replica.raft_port" | "pg_replica.http_port";
}

export interface ListenerOptions extends Port {
  readonly onSocket: (socket: Socket) => void;
  /**
   * Called if a connection could not be accepted for lack of memory or file descriptors. Other connections are
   * unaffected.
   */
  readonly onProblem: (text: string) => void;
}

/** @throws TransportError, after closing any sockets that it opened */
export async function listen(options: ListenerOptions): Promise<Server[]> {
  const hosts = options.addresses.split(",").flatMap((host) => (host.trim() === "" ? [] : [host.trim()]));
  const servers: Server[] = [];
  try {
    for (const host of hosts) servers.push(await open(options, host));
  } catch (error) {
    for (const server of servers) server.close();
    throw error;
  }
  return servers;
}

/** Checks that the port can be bound now. @throws TransportError */
export async function requireFreePort(port: Port): Promise<void> {
  const servers = await listen({ ...port, onSocket: (socket) => socket.destroy(), onProblem: () => undefined });
  await closeAll(servers);
}

export async function closeAll(servers: readonly Server[]): Promise<void> {
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
}

function open(options: ListenerOptions, host: string): Promise<Server> {
  const { port, onSocket, onProblem } = options;
  const server = createServer(onSocket);
  return new Promise((resolve, reject) => {
    const failed = (error: Error) => reject(listenError(options, host, error));
    server.once("error", failed);
    // Without a host, this listens on all addresses, or only on IPv4 if IPv6 is unavailable.
    server.listen({ port, host: host === "*" ? undefined : host }, () => {
      server.off("error", failed);
      server.on("error", (error) => onProblem(`port ${port}: ${error.message}`));
      resolve(server);
    });
  });
}

function listenError({ port, setting }: Port, host: string, error: unknown): TransportError {
  if (errorCode(error) === "EADDRINUSE") {
    const off = setting === "pg_replica.http_port" ? ", or to 0 to turn HTTP off" : "";
    return new TransportError(
      "TRANSPORT_PORT_IN_USE",
      `port ${port} on "${host}" (${setting}) is in use by another process: stop it, or set ${setting} to a free port${off}`,
      error,
    );
  }
  return new TransportError(
    "TRANSPORT_LISTEN",
    `cannot listen on "${host}", port ${port}: ${describeError(error)}; check pg_replica.listen_addresses and ${setting}`,
    error,
  );
}
