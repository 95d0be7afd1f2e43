/**
 * A client's socket whose input arrives in small slices, each in a turn (turns.ts). Node.js would otherwise parse up to 2 MB
 * from every connection before it runs a timer. What has not been read stays in the kernel, which slows down the sender.
 * TLS and HTTP run on top of this stream, so their work counts too.
 */
import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import type { TakeTurn } from "./turns.js";

/** Holds a TLS ClientHello or an ordinary request. */
export const sliceBytes = 4096;

export class PacedSocket extends Duplex {
  readonly #socket: Socket;
  readonly #takeTurn: TakeTurn;
  #wantsInput = false;
  #awaitsTurn = false;

  /** @param hasTurn true if it is the client's turn now, so that its first slice need not wait for another */
  constructor(socket: Socket, takeTurn: TakeTurn, hasTurn = false) {
    super({ allowHalfOpen: false, readableHighWaterMark: sliceBytes, decodeStrings: false });
    this.#socket = socket;
    this.#takeTurn = takeTurn;
    // The reader learns of the end of the input only in a later turn, and may answer until then.
    socket.allowHalfOpen = true;
    socket.on("readable", () => this.#askForTurn()).on("end", () => this.#askForTurn());
    socket.on("timeout", () => this.emit("timeout"));
    // A "close" event follows each error.
    socket.on("error", () => undefined).on("close", () => this.destroy());
    if (hasTurn) this.#deliver();
  }

  /** As in `Socket`. The HTTP server uses it to close an idle connection. */
  setTimeout(timeoutMs: number): this {
    this.#socket.setTimeout(timeoutMs);
    return this;
  }

  /** As in `Socket`. The HTTP server uses it after the last reply. */
  destroySoon(): void {
    this.end(() => this.destroy());
  }

  override _read(): void {
    this.#wantsInput = true;
    this.#askForTurn();
  }

  #askForTurn(): void {
    if (!this.#wantsInput || this.#awaitsTurn) return;
    // Reading nothing makes the socket fetch more input, or announce its end.
    this.#socket.read(0);
    if (this.#socket.readableLength === 0 && !this.#socket.readableEnded) return;
    this.#awaitsTurn = true;
    void this.#takeTurn().then(() => {
      this.#awaitsTurn = false;
      if (!this.destroyed) this.#deliver();
    });
  }

  #deliver(): void {
    this.#wantsInput = false;
    this.push(this.#socket.read(Math.min(sliceBytes, this.#socket.readableLength)));
  }

  override _writev(chunks: Array<{ chunk: Buffer | string; encoding: BufferEncoding }>, done: () => void): void {
    const last = chunks.at(-1);
    this.#socket.cork();
    for (const one of chunks) this.#socket.write(one.chunk, one.encoding, one === last ? () => done() : undefined);
    this.#socket.uncork();
  }

  override _final(done: () => void): void {
    this.#socket.end(() => done());
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#socket.destroy();
    done(error);
  }
}
