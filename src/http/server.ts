/** The HTTP endpoint of a node (pg_replica.http_port): health checks, cluster state and metrics. */
import { createServer, type RequestListener, type Server } from "node:http";
import {
  createServer as createTlsServer,
  type Server as TlsServer,
  type ServerOptions as TlsServerOptions,
} from "node:https";
import type { Server as Entrance, Socket } from "node:net";
import type { NodeView } from "../control/view/node-view.js";
import { ConnectionLimiter } from "../transport/connection-limiter.js";
import type { TlsFiles } from "../transport/credentials.js";
import { closeAll, listen } from "../transport/listener.js";
import { TlsQueue } from "../transport/tls-queue.js";
import { createListener } from "./listener.js";
import { asksForMember, memberSniCallback } from "./member-tls.js";
import type { AppOptions } from "./reads.js";

export interface HttpServerOptions {
  /** Same format as pg_replica.listen_addresses. */
  readonly host: string;
  /** pg_replica.http_port. */
  readonly port: number;
  readonly view: () => NodeView;
  readonly coreView?: AppOptions["coreView"];
  readonly part?: AppOptions["part"];
  /** Null or absent: plain HTTP. */
  readonly tls?: HttpTls | null;
  /** See member-tls.ts. Returns null while the cluster has no TLS. */
  readonly memberTls?: () => TlsFiles | null;
  readonly page?: AppOptions["page"];
  readonly protectReads?: AppOptions["protectReads"];
  readonly onRequestError: (text: string) => void;
  readonly writes?: AppOptions["writes"];
  /** The time allowed for a whole request. Tests shorten it. */
  readonly requestTimeoutMs?: number;
}

/** PEM contents. `ca` verifies client certificates; without it, none are requested. */
export interface HttpTls {
  readonly cert: string;
  readonly key: string;
  readonly ca?: string;
}

export interface HttpServer {
  /** @throws TransportError if any address cannot be bound, in which case none stays bound */
  start(): Promise<void>;
  /** Replaces the certificates and closes all connections. TLS must already be enabled. */
  renewTls(tls: HttpTls): void;
  /** Also closes open connections. */
  stop(): Promise<void>;
}

const requestTimeoutMs = 10_000;
const keepAliveTimeoutMs = 5_000;
const maxHeaderBytes = 16 * 1024;
/** A health check takes milliseconds, so more connections indicate a faulty client, whose connections are closed first. */
const maxConnections = 256;
/** Limits on new connections per second. Each costs CPU time, especially with TLS, and a load balancer needs few. */
const newPerAddress = 100;
const newPerSecond = 500;

export function createHttpServer(options: HttpServerOptions): HttpServer {
  const limiter = new ConnectionLimiter({
    capacity: maxConnections,
    perAddress: newPerAddress,
    strangers: newPerSecond,
  });
  const listener = createListener(options);
  const isTls = options.tls !== undefined && options.tls !== null;
  let server = makeServer(options, listener);
  /** Shows the member's certificate, and accepts no client's. It is created for the first such connection. */
  let memberServer: TlsServer | undefined;
  const startMember = (socket: Socket) => {
    const SNICallback = memberSniCallback(() => options.memberTls?.() ?? null);
    memberServer ??= makeTlsServer(options, { SNICallback }, listener);
    memberServer.emit("connection", socket);
  };
  const start = (socket: Socket) => void server.emit("connection", socket);
  const queue = new TlsQueue({
    start: (socket) => (isTls && !asksForMember(socket) ? start(socket) : startMember(socket)),
    ...(!isTls && { onPlain: start }),
    timeoutMs: options.requestTimeoutMs ?? requestTimeoutMs,
  });
  let entrances: readonly Entrance[] = [];
  return {
    start: async () => {
      entrances = await listen({
        addresses: options.host,
        port: options.port,
        setting: "pg_replica.http_port",
        onSocket: (socket) => {
          if (limiter.admit(socket) === null) return;
          if (isTls || options.memberTls?.()) queue.add(socket);
          else start(socket);
        },
        onProblem: (text) => options.onRequestError(`HTTP endpoint: ${text}`),
      });
    },
    renewTls: (tls) => {
      if (!isTls) return;
      // Whether a server asks for client certificates is fixed when it is created.
      const previous = server;
      server = makeServer({ ...options, tls }, listener);
      previous.close();
      // Close existing connections, whose client certificates may no longer be accepted.
      limiter.clear();
    },
    stop: async () => {
      const closed = closeAll(entrances);
      server.close();
      memberServer?.close();
      limiter.clear();
      await closed;
    },
  };
}

/** Creates a server that does not listen. It receives the connections that the limiter admits. */
export function makeServer(options: HttpServerOptions, listener = createListener(options)): Server | TlsServer {
  const { tls } = options;
  return tls ? makeTlsServer(options, tls, listener) : timed(createServer(limitsOf(options), listener));
}

function limitsOf({ requestTimeoutMs: timeoutMs = requestTimeoutMs }: HttpServerOptions) {
  return {
    requireHostHeader: false,
    maxHeaderSize: maxHeaderBytes,
    requestTimeout: timeoutMs,
    headersTimeout: timeoutMs,
    keepAliveTimeout: keepAliveTimeoutMs,
    connectionsCheckingInterval: timeoutMs / 10,
  };
}

function makeTlsServer(options: HttpServerOptions, tls: TlsServerOptions, listener: RequestListener): TlsServer {
  const limits = limitsOf(options);
  const server = createTlsServer(
    {
      ...limits,
      ...tls,
      // Without a list, Node.js would load its own CA certificates, which take memory and are never used.
      ca: tls.ca ?? [],
      minVersion: "TLSv1.2",
      handshakeTimeout: limits.requestTimeout,
      // A missing or untrusted certificate leaves the client unauthenticated, because health checks have none.
      requestCert: tls.ca !== undefined,
      rejectUnauthorized: false,
    },
    listener,
  );
  // Failed handshakes, such as those of port scans, are not logged.
  server.on("tlsClientError", (_, socket) => socket.destroy());
  return timed(server);
}

/** Node.js starts enforcing request timeouts on the "listening" event, which this server would never emit. */
function timed<T extends Server | TlsServer>(server: T): T {
  server.emit("listening");
  return server;
}
