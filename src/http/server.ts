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
import { startAtFirstInput } from "../transport/first-input.js";
import { closeAll, listen } from "../transport/listener.js";
import { PacedSocket } from "../transport/paced-socket.js";
import { turns } from "../transport/turns.js";
import { createListener } from "./listener.js";
import { asksForMember, memberSniCallback } from "./member-tls.js";
import type { AppOptions } from "./reads.js";
import { inOrder } from "./request-order.js";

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
/** The first byte of a TLS record that holds a handshake message. */
const handshakeRecord = 0x16;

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
  const serverFor = (socket: Socket, first: number) => {
    const isForMember = isTls ? asksForMember(socket) : first === handshakeRecord && options.memberTls?.();
    if (!isForMember) return server;
    const SNICallback = memberSniCallback(() => options.memberTls?.() ?? null);
    memberServer ??= makeTlsServer(options, { SNICallback }, listener);
    return memberServer;
  };
  const accept = (socket: Socket) => {
    if (limiter.admit(socket) === null) return;
    const input = turns.of("HTTP input", socket.remoteAddress);
    // Handshakes queue by themselves, so that a fleet that reconnects does not delay the requests of those who are connected.
    const handshake = turns.of("HTTP handshake", socket.remoteAddress);
    startAtFirstInput(socket, {
      takeTurn: (first) => (first === handshakeRecord ? handshake() : input()),
      start: (first) => serverFor(socket, first).emit("connection", new PacedSocket(socket, input, true)),
      timeoutMs: options.requestTimeoutMs ?? requestTimeoutMs,
    });
  };
  let entrances: readonly Entrance[] = [];
  return {
    start: async () => {
      entrances = await listen({
        addresses: options.host,
        port: options.port,
        setting: "pg_replica.http_port",
        onSocket: accept,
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
  return tls ? makeTlsServer(options, tls, listener) : limited(createServer(limitsOf(options), listener));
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
  return limited(server);
}

function limited<T extends Server | TlsServer>(server: T): T {
  // Node.js would send this refusal by itself, for any number of pipelined requests.
  server.on(
    "checkExpectation",
    inOrder((_, outgoing) => outgoing.writeHead(417).end()),
  );
  // It starts enforcing request timeouts on this event, which a server that does not listen would never emit.
  server.emit("listening");
  return server;
}
