/** Frames: 4 bytes length (big-endian), then that many bytes of JSON. The length is checked before any allocation. */
import { describeError } from "../control/errors.js";

export const maxFrameBytes = 16 * 1024 * 1024;
/** The frame size limit for a peer that has not authenticated. */
export const maxHandshakeFrameBytes = 64 * 1024;

const mergeBytes = 4096;

export class FrameError extends Error {
  override readonly name = "FrameError";
}

/** @throws FrameError if `parse` rejects the peer's input */
export function wellFormed<T>(what: string, parse: () => T): T {
  try {
    return parse();
  } catch (error) {
    throw new FrameError(`sent a malformed ${what}: ${describeError(error)}`);
  }
}

export function encodeFrame(value: object): Buffer {
  const json = Buffer.from(JSON.stringify(value));
  const frame = Buffer.allocUnsafe(4 + json.length);
  frame.writeUInt32BE(json.length, 0);
  json.copy(frame, 4);
  return frame;
}

/** Splits a stream into frames. After a {@link FrameError}, the rest of the stream is unusable. */
export class FrameReader {
  limitBytes = maxHandshakeFrameBytes;
  /** Applies from the next frame on. */
  cipher: { readonly overheadBytes: number; decrypt(body: Buffer): Buffer } | null = null;
  #chunks: Buffer[] = [];
  #bytes = 0;
  #started = false;

  push(chunk: Buffer): void {
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
    // Merge small chunks, so that a peer sending single bytes does not cost one buffer each.
    for (let last = this.#chunks.length - 1; last > 0; last--) {
      const [before, after] = [this.#chunks[last - 1]!, this.#chunks[last]!];
      if (before.length > after.length || after.length > mergeBytes) return;
      this.#chunks.splice(last - 1, 2, Buffer.concat([before, after]));
    }
  }

  /** The number of bytes received but not yet returned. */
  get waitingBytes(): number {
    return this.#bytes;
  }

  /** The chunks that hold those bytes. */
  get waitingChunks(): number {
    return this.#chunks.length;
  }

  /** The next complete frame, or undefined when more bytes are needed. @throws FrameError */
  next(): unknown {
    if (this.#bytes < 4) return undefined;
    const length = this.#peek(4).readUInt32BE(0);
    if (!this.#started) this.#checkFirst(length);
    if (length > this.limitBytes + (this.cipher?.overheadBytes ?? 0)) {
      throw new FrameError(`declares a frame of ${length} bytes, more than the ${this.limitBytes} allowed here`);
    }
    if (length < 2) throw new FrameError(`declares a frame of ${length} bytes`);
    if (this.#bytes < 4 + length) return undefined;
    const all = this.#chunks.length === 1 ? this.#chunks[0]! : Buffer.concat(this.#chunks, this.#bytes);
    const rest = all.subarray(4 + length);
    this.#chunks = rest.length === 0 ? [] : [rest];
    this.#bytes = rest.length;
    this.#started = true;
    const body = all.subarray(4, 4 + length);
    const json = this.cipher?.decrypt(body) ?? body;
    try {
      return JSON.parse(json.toString()) as unknown;
    } catch {
      throw new FrameError("sent a frame that is not JSON");
    }
  }

  /** Recognizes common foreign protocols by their first bytes. */
  #checkFirst(length: number): void {
    const head = this.#peek(Math.min(this.#bytes, 8));
    const stranger = nameStranger(head);
    if (stranger !== null) throw new FrameError(`speaks another protocol: ${stranger}`);
    if (length > this.limitBytes || (head.length > 4 && head[4] !== 0x7b)) {
      throw new FrameError("does not speak the pg_replica protocol");
    }
  }

  #peek(bytes: number): Buffer {
    const first = this.#chunks[0]!;
    if (first.length >= bytes) return first.subarray(0, bytes);
    const all = Buffer.concat(this.#chunks, this.#bytes);
    this.#chunks = [all];
    return all.subarray(0, bytes);
  }
}

function nameStranger(head: Buffer): string | null {
  const text = head.toString("latin1");
  if (/^(GET |HEAD|POST|PUT |OPTI|DELE|PATC|CONN|PRI |HTTP)/.test(text)) {
    return "this looks like HTTP (the HTTP port is pg_replica.http_port)";
  }
  if (text.startsWith("SSH-")) return "this looks like SSH";
  if (head[0] === 0x16 && head[1] === 0x03) return "this looks like TLS, which is not configured on this node";
  if (head[0] === 0x15 && head[1] === 0x03) return "this looks like a TLS alert: it requires TLS";
  // SSLRequest, GSSENCRequest, CancelRequest, or a startup packet of protocol 3.
  if (
    head.length >= 6 &&
    head[0] === 0 &&
    ((head[4] === 0x04 && head[5] === 0xd2) || (head[4] === 0 && head[5] === 3))
  ) {
    return "this looks like a PostgreSQL client (pg_replica.raft_port is not the server's port)";
  }
  return null;
}
