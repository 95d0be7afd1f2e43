/**
 * Rate-limits TLS handshakes, the most expensive work that an unauthenticated peer can cause, because they run on the
 * thread that sends heartbeats. Handshakes start one at a time, each followed by a pause three times as long, so a
 * flood delays only new connections. Addresses take turns, and silent connections cost nothing.
 */
import type { Socket } from "node:net";

export interface TlsQueueOptions {
  /** Starts the handshake. Any bytes received so far are still in the socket. */
  readonly start: (socket: Socket) => void;
  /** If set, receives at once the connections that do not begin with a TLS handshake. Their first bytes are still in the socket. */
  readonly onPlain?: (socket: Socket) => void;
  /** The time limit for a connection to send data and reach its turn. */
  readonly timeoutMs: number;
  readonly nowMs?: () => number;
}

/** The pause after a handshake, as a multiple of its duration. */
const restFactor = 3;
/** A handshake seems to take seconds if this process is paused during it, and members then need to reconnect. */
const maxRestMs = 300;

/** The first byte of a TLS record that holds a handshake message. */
const handshakeRecord = 0x16;

function beginsHandshake(socket: Socket): boolean {
  const first: Buffer = socket.read(1);
  socket.unshift(first);
  return first[0] === handshakeRecord;
}

export class TlsQueue {
  readonly #options: TlsQueueOptions;
  readonly #nowMs: () => number;
  /** The connections that have sent data, by address, each with its cleanup function. */
  readonly #waiting = new Map<string, Map<Socket, () => void>>();
  #busy = false;

  constructor(options: TlsQueueOptions) {
    this.#options = options;
    this.#nowMs = options.nowMs ?? (() => performance.now());
  }

  add(socket: Socket): void {
    const address = socket.remoteAddress ?? "";
    const end = () => socket.destroy();
    const letGo = () => {
      clearTimeout(timer);
      socket.off("readable", ready).off("close", letGo).off("error", end);
      this.#remove(address, socket);
    };
    const ready = () => {
      // Putting the first byte back makes the socket readable again, so a second look at it could repeat without end.
      if (this.#waiting.get(address)?.has(socket)) return;
      // The peer closed its side without sending anything.
      if (socket.readableLength === 0) {
        end();
        return;
      }
      const { onPlain } = this.#options;
      if (onPlain !== undefined && !beginsHandshake(socket)) {
        letGo();
        onPlain(socket);
        return;
      }
      const others = this.#waiting.get(address) ?? new Map<Socket, () => void>();
      this.#waiting.set(address, others.set(socket, letGo));
      this.#next();
    };
    const timer = setTimeout(end, this.#options.timeoutMs);
    socket.on("readable", ready).on("close", letGo).on("error", end);
  }

  #next(): void {
    const [sockets] = this.#waiting.values();
    const [first] = sockets ?? [];
    if (this.#busy || first === undefined) return;
    const [socket, letGo] = first;
    this.#busy = true;
    letGo();
    const startedMs = this.#nowMs();
    this.#options.start(socket);
    // The data that it sent is processed before other pending work.
    setImmediate(() => {
      const restMs = Math.min((this.#nowMs() - startedMs) * restFactor, maxRestMs);
      setTimeout(() => {
        this.#busy = false;
        this.#next();
      }, restMs);
    });
  }

  /** Removes a connection, and moves its address to the back of the queue. */
  #remove(address: string, socket: Socket): void {
    const sockets = this.#waiting.get(address);
    if (sockets?.delete(socket) !== true) return;
    this.#waiting.delete(address);
    if (sockets.size > 0) this.#waiting.set(address, sockets);
  }
}
