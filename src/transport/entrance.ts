/** What a new connection passes before it may say anything: the lobby, then TLS where it is on. */

import type { Socket } from "node:net";
import { createServer as createTls, type Server as TlsServer } from "node:tls";
import { describeError } from "../control/errors.js";
import type { TlsFiles } from "./credentials.js";
import type { Lobby, Seat } from "./lobby.js";
import { TlsQueue } from "./tls-queue.js";

export interface EntranceOptions {
  readonly lobby: Lobby;
  readonly tls: TlsFiles | null;
  readonly handshakeTimeoutMs: number;
  readonly onSocket: (socket: Socket, seat: Seat) => void;
  readonly onTlsProblem: (remote: string, text: string) => void;
  /** Told for each connection that was not let in. */
  readonly onCrowded: (remote: string) => void;
}

export class Entrance {
  readonly #options: EntranceOptions;
  /** Listens nowhere: it is given the connections that the lobby let in. */
  readonly #tls: TlsServer | null;
  readonly #queue: TlsQueue;
  readonly #seats = new Map<string, Seat>();

  constructor(options: EntranceOptions) {
    this.#options = options;
    this.#tls = options.tls === null ? null : this.#makeTls(options.tls);
    this.#queue = new TlsQueue({
      start: (socket) => void this.#tls?.emit("connection", socket),
      timeoutMs: options.handshakeTimeoutMs,
    });
  }

  accept(socket: Socket): void {
    const { lobby, onSocket, onCrowded } = this.#options;
    const seat = lobby.admit(socket);
    if (seat === null) {
      onCrowded(socket.remoteAddress ?? "an address that is gone");
      return;
    }
    if (this.#tls === null) {
      onSocket(socket, seat);
      return;
    }
    const key = placeOf(socket);
    this.#seats.set(key, seat);
    socket.once("close", () => {
      if (this.#seats.get(key) === seat) this.#seats.delete(key);
    });
    this.#queue.add(socket);
  }

  /** For connections from now on. @throws when they do not belong together */
  renew(tls: TlsFiles): void {
    this.#tls?.setSecureContext({ ...tls, minVersion: "TLSv1.3" });
  }

  #makeTls(tls: TlsFiles): TlsServer {
    const { handshakeTimeoutMs, onSocket, onTlsProblem } = this.#options;
    const server = createTls(
      {
        ...tls,
        requestCert: true,
        rejectUnauthorized: true,
        minVersion: "TLSv1.3",
        handshakeTimeout: handshakeTimeoutMs,
      },
      (socket) => {
        const seat = this.#seats.get(placeOf(socket));
        if (seat === undefined) socket.destroy();
        else onSocket(socket, seat);
      },
    );
    server.on("tlsClientError", (error, socket) => {
      onTlsProblem(socket.remoteAddress ?? "an unknown address", describeError(error));
      socket.destroy();
    });
    return server;
  }
}

function placeOf(socket: Socket): string {
  return `${socket.remoteAddress} ${socket.remotePort} ${socket.localAddress}`;
}
