/** Admits new connections: first the pre-authentication limits, then TLS if it is enabled. */

import type { Socket } from "node:net";
import { createServer as createTls, type TLSSocket, type Server as TlsServer } from "node:tls";
import { describeError } from "../control/errors.js";
import type { Admission, ConnectionLimiter } from "./connection-limiter.js";
import type { TlsFiles } from "./credentials.js";
import { enrollmentPreamble } from "./enrollment.js";
import { TlsQueue } from "./tls-queue.js";

export interface EntranceOptions {
  readonly limiter: ConnectionLimiter;
  readonly tls: TlsFiles | null;
  /** True while connections without TLS are admitted too. */
  readonly isTlsOptional?: () => boolean;
  readonly handshakeTimeoutMs: number;
  readonly onSocket: (socket: Socket, admission: Admission) => void;
  /** Receives TLS connections that have no client certificate. If absent, they are rejected. */
  readonly onEnrollment?: ((socket: TLSSocket) => void) | undefined;
  readonly onTlsProblem: (remote: string, text: string) => void;
  /** Called for each connection that exceeds a limit. */
  readonly onCrowded: (remote: string) => void;
}

export class Entrance {
  readonly #options: EntranceOptions;
  /** Does not listen itself; it is handed the admitted connections. */
  readonly #tls: TlsServer | null;
  /** A separate server, so that a session without a client certificate cannot be resumed as a member's. */
  readonly #enrollment: TlsServer | null;
  readonly #queue: TlsQueue;
  /** With the CAs at the time of arrival, which a TLS handshake keeps using. */
  readonly #capacity = new Map<string, { readonly admission: Admission; readonly ca: string | undefined }>();
  #ca: string | undefined;

  constructor(options: EntranceOptions) {
    const { tls, onSocket, onEnrollment, handshakeTimeoutMs } = options;
    this.#options = options;
    this.#ca = tls?.ca;
    this.#tls = tls === null ? null : this.#createServer(tls, true, onSocket);
    this.#enrollment = tls === null || onEnrollment === undefined ? null : this.#createServer(tls, false, onEnrollment);
    this.#queue = new TlsQueue({
      start: (socket) => this.#start(socket),
      timeoutMs: handshakeTimeoutMs,
    });
  }

  accept(socket: Socket): void {
    const { limiter, onSocket, onCrowded } = this.#options;
    const admission = limiter.admit(socket);
    if (admission === null) {
      onCrowded(socket.remoteAddress ?? "an unknown address");
      return;
    }
    if (this.#tls === null) {
      onSocket(socket, admission);
      return;
    }
    const key = connectionKey(socket);
    this.#capacity.set(key, { admission, ca: this.#ca });
    socket.once("close", () => {
      if (this.#capacity.get(key)?.admission === admission) this.#capacity.delete(key);
    });
    this.#queue.add(socket);
  }

  /** Applies to new connections. @throws if the key does not match the certificate */
  renew(tls: TlsFiles): void {
    this.#ca = tls.ca;
    for (const server of [this.#tls, this.#enrollment]) server?.setSecureContext({ ...tls, minVersion: "TLSv1.3" });
  }

  #start(socket: Socket): void {
    const { isTlsOptional, onSocket } = this.#options;
    const first: Buffer | null = socket.read(enrollmentPreamble.length);
    if (this.#enrollment !== null && first?.equals(enrollmentPreamble)) {
      this.#enrollment.emit("connection", socket);
      return;
    }
    if (first !== null) socket.unshift(first);
    // The length of a first frame begins with a zero byte, which no TLS record does.
    const plain = first?.[0] === 0 && isTlsOptional?.() ? this.#capacity.get(connectionKey(socket)) : undefined;
    if (plain === undefined) this.#tls?.emit("connection", socket);
    else onSocket(socket, plain.admission);
  }

  #createServer(
    tls: TlsFiles,
    requestCert: boolean,
    onSecure: (socket: TLSSocket, admission: Admission) => void,
  ): TlsServer {
    const { handshakeTimeoutMs, onTlsProblem } = this.#options;
    const server = createTls(
      { ...tls, requestCert, rejectUnauthorized: true, minVersion: "TLSv1.3", handshakeTimeout: handshakeTimeoutMs },
      (socket) => {
        const admitted = this.#capacity.get(connectionKey(socket));
        if (admitted === undefined || admitted.ca !== this.#ca) socket.destroy();
        else onSecure(socket, admitted.admission);
      },
    );
    server.on("tlsClientError", (error, socket) => {
      const isClosed = "code" in error && error.code === "ECONNRESET";
      const cause = isClosed ? "it closed the connection" : describeError(error);
      onTlsProblem(socket.remoteAddress ?? "an unknown address", cause);
      socket.destroy();
    });
    return server;
  }
}

function connectionKey(socket: Socket): string {
  return `${socket.remoteAddress} ${socket.remotePort} ${socket.localAddress}`;
}
