/** A socket on an inherited descriptor that delivers everything the peer sent before it closed. */
import { readSync } from "node:fs";
import { Socket } from "node:net";

/**
 * A write to a closed peer fails with EPIPE. Node.js then destroys the socket without reading what the peer had already
 * sent, which would lose the supervisor's last message.
 */
export class DrainingSocket extends Socket {
  readonly #fd: number;

  constructor(fd: number) {
    super({ fd, readable: true, writable: true });
    this.#fd = fd;
  }

  override _destroy(error: Error | null, callback: (error?: Error | null) => void): void {
    if (error !== null) {
      for (let bytes = this.#readNow(); bytes.length > 0; bytes = this.#readNow()) this.emit("data", bytes);
    }
    super._destroy(error, callback);
  }

  /** The descriptor is nonblocking. Returns no bytes at the end of the input. */
  #readNow(): Buffer {
    const bytes = Buffer.alloc(64 * 1024);
    try {
      return bytes.subarray(0, readSync(this.#fd, bytes));
    } catch {
      // EAGAIN, or ECONNRESET after the last byte.
      return bytes.subarray(0, 0);
    }
  }
}
