/** A socket that carries frames. It decodes input, bounds the send queue, and ends exactly once. */

import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { getSystemErrorMap } from "node:util";
import { describeError } from "../control/errors.js";
import type { Gossip } from "../control/peers/gossip.js";
import type { FrameCipher } from "./frame-cipher.js";
import { encodeFrame, FrameError, FrameReader } from "./frames.js";
import { GossipStream } from "./gossip-stream.js";
import { type Denial, HandshakeError } from "./handshake.js";
import type { TakeTurn } from "./turns.js";

/** Why a connection ended. "problem": the peer broke the rules; "lost": the network or the peer ended it. */
export type Ending =
  | { readonly kind: "problem"; readonly text: string; readonly denial?: Denial }
  | { readonly kind: "lost"; readonly error: Error | null }
  | { readonly kind: "closed" };

export interface ConnectionHandlers {
  /** May throw FrameError or HandshakeError: the connection then ends with that problem. */
  onFrame(frame: unknown): void;
  /** If present, it gets all input, which no longer consists of frames. */
  onBytes?(chunk: Buffer): void;
  /** Exactly once. */
  onEnd(ending: Ending): void;
}

interface Waiting {
  readonly bytes: Buffer;
  /**
   * Appends, snapshots and gossip can be dropped, because their senders repeat them. Heartbeats and votes have
   * priority.
   */
  readonly droppable: boolean;
  readonly isGossip?: true;
  /** Applied only when the frame is written, because a dropped frame must not use up a nonce. */
  readonly cipher: FrameCipher | null;
}

const keepAliveMs = 5000;
/** Frames up to this size are combined into one write. */
const smallBytes = 16 * 1024;

/** The time that this many bytes take on a very slow link. */
export const transferMs = (bytes: number) => Math.floor(bytes / 32);

/** How long a peer has to read the last frame. That can be an answer of several megabytes, on a slow link. */
const lingerMs = (bytes: number) => Math.min(1000 + transferMs(bytes), 30_000);

export class Connection {
  readonly gossip = new GossipStream();
  readonly #socket: Socket;
  /** A stream replaces them after the handshake. */
  handlers: ConnectionHandlers;
  /** While this is set, each chunk of input waits for a turn. */
  takeTurn: TakeTurn | undefined;
  /** Resolves when the chunk that waits for its turn has been handled. */
  #delayed: Promise<void> | null = null;
  readonly #reader = new FrameReader();
  readonly #outboxBytes: number;
  #cipher: FrameCipher | null = null;
  #waiting: Waiting[] = [];
  #waitingBytes = 0;
  #sentBytes = 0;
  #full = false;
  #flushing = false;
  #ended = false;
  #lastError: Error | null = null;

  constructor(socket: Socket, outboxBytes: number, handlers: ConnectionHandlers) {
    this.#socket = socket;
    this.#outboxBytes = outboxBytes;
    this.handlers = handlers;
    socket.setNoDelay(true);
    socket.setKeepAlive(true, keepAliveMs);
    socket.on("data", (chunk: Buffer) => this.#receive(chunk));
    socket.on("drain", () => this.#flush());
    socket.on("error", (error) => {
      this.#lastError = error;
    });
    socket.on("end", () => this.#lost(null));
    socket.on("close", () => this.#lost(this.#lastError));
  }

  set frameLimitBytes(bytes: number) {
    this.#reader.limitBytes = bytes;
  }

  /** Encrypts all later frames in both directions, unless TLS does. */
  encryptWith(cipher: FrameCipher | null): void {
    if (this.#socket instanceof TLSSocket) return;
    this.#cipher = cipher;
    this.#reader.cipher = cipher;
  }

  get waitingBytes(): number {
    return this.#waitingBytes;
  }

  /** The size of all frames so far, including those that are still queued. */
  get sentBytes(): number {
    return this.#sentBytes;
  }

  send(frame: object, droppable = false): void {
    this.sendBytes(encodeFrame(frame), droppable);
  }

  sendBytes(bytes: Buffer, droppable: boolean): void {
    this.#enqueue({ bytes, droppable, cipher: this.#cipher });
  }

  sendGossip(gossip: Gossip): void {
    const bytes = encodeFrame(this.gossip.encode(gossip));
    this.#enqueue({ bytes, droppable: true, isGossip: true, cipher: this.#cipher });
  }

  #enqueue(frame: Waiting): void {
    if (this.#ended) return;
    this.#waiting.push(frame);
    this.#sentBytes += frame.bytes.length;
    this.#waitingBytes += frame.bytes.length;
    while (this.#waitingBytes > this.#outboxBytes && this.#waiting.length > 1) this.#dropOldest();
    this.#flushSoon();
  }

  /** Combine the frames from one turn of the event loop, because each write wakes the peer. */
  #flushSoon(): void {
    if (this.#flushing) return;
    this.#flushing = true;
    // Flush after this turn's promise callbacks have queued their frames.
    queueMicrotask(() =>
      process.nextTick(() => {
        this.#flushing = false;
        this.#flush();
      }),
    );
  }

  /** Ends the connection from this side. The last frame, if any, is sent first. */
  close(last: object | null = null): void {
    this.#finish({ kind: "closed" }, last);
  }

  fail(text: string, last: object | null = null, denial: Denial | null = null): void {
    this.#finish({ kind: "problem", text, ...(denial && { denial }) }, last);
  }

  #finish(ending: Ending, last: object | null): void {
    this.#flush();
    const bytes = last === null || this.#ended ? null : encodeFrame(last);
    if (bytes !== null) this.#socket.end(this.#cipher?.encrypt(bytes) ?? bytes);
    this.#end(ending, bytes?.length);
  }

  #dropOldest(): void {
    const at = Math.max(
      0,
      this.#waiting.findIndex((frame, index) => frame.droppable && index < this.#waiting.length - 1),
    );
    const [dropped] = this.#waiting.splice(at, 1);
    this.#waitingBytes -= dropped?.bytes.length ?? 0;
    if (!dropped?.isGossip) return;
    // Later gossip builds on the dropped message.
    this.gossip.restart();
    this.#waiting = this.#waiting.filter(({ isGossip }) => !isGossip);
    this.#waitingBytes = this.#waiting.reduce((sum, { bytes }) => sum + bytes.length, 0);
  }

  #flush(): void {
    if (this.#ended) return;
    this.#full = this.#socket.writableNeedDrain;
    while (!this.#full) {
      const next = this.#takeNext();
      if (next === null) return;
      this.#full = !this.#socket.write(next);
    }
  }

  /** Takes the oldest frame and the small frames that directly follow it. */
  #takeNext(): Buffer | null {
    const waiting = this.#waiting;
    let count = 0;
    for (let bytes = 0; count < waiting.length; count++) {
      bytes += waiting[count]!.bytes.length;
      if (count > 0 && bytes > smallBytes) break;
    }
    const taken = waiting.splice(0, count).map(({ bytes, cipher }) => {
      this.#waitingBytes -= bytes.length;
      return cipher?.encrypt(bytes) ?? bytes;
    });
    return taken.length <= 1 ? (taken[0] ?? null) : Buffer.concat(taken);
  }

  #receive(chunk: Buffer): void {
    if (this.takeTurn === undefined) return void this.#onData(chunk);
    this.#socket.pause();
    this.#delayed = this.takeTurn().then(() => {
      this.#delayed = null;
      this.#socket.resume();
      this.#onData(chunk);
    });
  }

  /** The peer's last input comes first, because it may show what the peer did wrong. */
  #lost(error: Error | null): void {
    if (this.#delayed === null) this.#end({ kind: "lost", error });
    else void this.#delayed.then(() => this.#lost(error));
  }

  #onData(chunk: Buffer): void {
    if (this.#ended) return;
    if (this.handlers.onBytes) return void this.handlers.onBytes(chunk);
    this.#reader.push(chunk);
    while (!this.#ended) {
      try {
        const frame = this.#reader.next();
        if (frame === undefined) return;
        this.handlers.onFrame(frame);
      } catch (error) {
        if (error instanceof HandshakeError) this.fail(error.message, error.last, error.denial);
        else if (error instanceof FrameError) this.fail(error.message);
        else throw error;
      }
    }
  }

  #end(ending: Ending, lastBytes = 0): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#waiting = [];
    this.#waitingBytes = 0;
    if (lastBytes > 0) {
      // The last frame has been written. If the peer does not read it in time, the socket is destroyed anyway.
      const timer = setTimeout(() => this.#socket.destroy(), lingerMs(lastBytes));
      this.#socket.once("close", () => clearTimeout(timer));
      if (this.#delayed === null) this.#socket.resume();
    } else this.#socket.destroy();
    this.handlers.onEnd(ending);
  }
}

export function describeEnding(ending: Ending): string {
  if (ending.kind === "problem") return ending.text;
  if (ending.kind === "lost" && ending.error !== null) return describeSocketError(ending.error);
  return "the connection was closed";
}

/** Turns "connect ECONNREFUSED 10.0.0.1:7400" into "connection refused at 10.0.0.1:7400". */
export function describeSocketError(error: Error & { errno?: number; address?: string; port?: number }): string {
  const [, text] = getSystemErrorMap().get(error.errno ?? 0) ?? [];
  if (text === undefined || error.address === undefined) return describeError(error);
  return `${text} at ${error.address}:${error.port}`;
}
