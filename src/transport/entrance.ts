/** Admits new connections: first the pre-authentication limits, then TLS if it is enabled. */

import type { Socket } from "node:net";
import {
  createSecureContext,
  createServer as createTls,
  type SecureContext,
  TLSSocket,
  type Server as TlsServer,
} from "node:tls";
import { describeError } from "../control/errors.js";
import type { Admission, ConnectionLimiter } from "./connection-limiter.js";
import type { TlsFiles } from "./credentials.js";
import { enrollmentPreamble } from "./enrollment.js";
import { startAtFirstInput } from "./first-input.js";
import { PacedSocket } from "./paced-socket.js";
import { turns } from "./turns.js";

export interface EntranceOptions {
  readonly limiter: ConnectionLimiter;
  readonly tls: TlsFiles | null;
  /** True while connections without TLS are admitted too. */
  readonly isTlsOptional?: () => boolean;
  readonly handshakeTimeoutMs: number;
  readonly onSocket: (socket: Socket, admission: Admission) => void;
  /** Receives TLS connections that have no client certificate, before their handshake. If absent, they are rejected. */
  readonly onEnrollment?: ((socket: TLSSocket, remote: string) => void) | undefined;
  readonly onTlsProblem: (remote: string, text: string) => void;
  /** Called for each connection that exceeds a limit. */
  readonly onCrowded: (remote: string) => void;
}

export class Entrance {
  readonly #options: EntranceOptions;
  /** Does not listen itself; it is handed the admitted connections. */
  readonly #tls: TlsServer | null;
  /** Not the members', so that a session without a client certificate cannot be resumed as a member's. */
  #enrollmentContext: SecureContext | undefined;
  /** With the CAs at the time of arrival, which a TLS handshake keeps using. */
  readonly #capacity = new Map<string, { readonly admission: Admission; readonly ca: string | undefined }>();
  #files: TlsFiles | null;

  constructor(options: EntranceOptions) {
    const { tls, onSocket } = options;
    this.#options = options;
    this.#files = tls;
    this.#tls = tls === null ? null : this.#createServer(tls, onSocket);
  }

  accept(socket: Socket): void {
    const { limiter, onSocket, onCrowded, handshakeTimeoutMs } = this.#options;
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
    this.#capacity.set(key, { admission, ca: this.#files?.ca });
    socket.once("close", () => {
      if (this.#capacity.get(key)?.admission === admission) this.#capacity.delete(key);
    });
    startAtFirstInput(socket, {
      takeTurn: turns.of("peer handshake", socket.remoteAddress),
      start: (first) => this.#start(socket, first),
      timeoutMs: handshakeTimeoutMs,
    });
  }

  /** Applies to new connections. @throws if the key does not match the certificate */
  renew(tls: TlsFiles): void {
    this.#files = tls;
    this.#enrollmentContext = undefined;
    this.#tls?.setSecureContext({ ...tls, minVersion: "TLSv1.3" });
  }

  #start(socket: Socket, first: number): void {
    const { isTlsOptional, onSocket, onEnrollment } = this.#options;
    if (onEnrollment !== undefined && this.#files !== null && first === enrollmentPreamble[0]) {
      const remote = socket.remoteAddress ?? "";
      socket.read(enrollmentPreamble.length);
      this.#enrollmentContext ??= createSecureContext({ ...this.#files, minVersion: "TLSv1.3" });
      const paced = new PacedSocket(socket, turns.of("peer handshake", remote));
      const secure = new TLSSocket(paced, { isServer: true, secureContext: this.#enrollmentContext });
      const failed = (error: Error) => this.#reportFailure(remote, error);
      secure.on("error", failed).once("secure", () => secure.off("error", failed));
      onEnrollment(secure, remote);
      return;
    }
    // The length of a first frame begins with a zero byte, which no TLS record does.
    const plain = first === 0 && isTlsOptional?.() ? this.#capacity.get(connectionKey(socket)) : undefined;
    if (plain === undefined) this.#tls?.emit("connection", socket);
    else onSocket(socket, plain.admission);
  }

  #createServer(tls: TlsFiles, onSecure: EntranceOptions["onSocket"]): TlsServer {
    const { handshakeTimeoutMs } = this.#options;
    const server = createTls(
      {
        ...tls,
        requestCert: true,
        rejectUnauthorized: true,
        minVersion: "TLSv1.3",
        handshakeTimeout: handshakeTimeoutMs,
      },
      (socket) => {
        const admitted = this.#capacity.get(connectionKey(socket));
        if (admitted === undefined || admitted.ca !== this.#files?.ca) socket.destroy();
        else onSecure(socket, admitted.admission);
      },
    );
    server.on("tlsClientError", (error, socket) => {
      this.#reportFailure(socket.remoteAddress ?? "an unknown address", error);
      socket.destroy();
    });
    return server;
  }

  #reportFailure(remote: string, error: Error): void {
    const isClosed = "code" in error && error.code === "ECONNRESET";
    this.#options.onTlsProblem(remote, isClosed ? "it closed the connection" : describeError(error));
  }
}

function connectionKey(socket: Socket): string {
  return `${socket.remoteAddress} ${socket.remotePort} ${socket.localAddress}`;
}
