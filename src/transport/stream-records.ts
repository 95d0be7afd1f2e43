/**
 * The data of a stream: records of a 4-byte length (big-endian) and that many bytes. Without TLS, the bytes are encrypted with
 * AES-GCM and followed by its tag. Each stream has its own key and the nonce counts its records, so none can be moved or repeated.
 */
import { createCipheriv, createDecipheriv, type DecipherGCM } from "node:crypto";
import type { Writable } from "node:stream";
import { FrameError } from "./frames.js";

const maxRecordBytes = 1024 * 1024;
/** The consumer flushes each batch to disk, so small ones would be slow. */
const batchBytes = 4 * maxRecordBytes;
/** The agent's malloc maps new pages for any larger output of a cipher, which takes longer than the cipher itself. */
const sliceBytes = 28 * 1024;
export const cipherName = "aes-256-gcm";
export const lengthBytes = 4;
export const tagBytes = 16;

export function bigEndian(value: number, size: number): Buffer {
  const bytes = Buffer.alloc(size);
  const width = Math.min(size, 6);
  bytes.writeUIntBE(value, size - width, width);
  return bytes;
}

export const nonceOf = (record: number) => bigEndian(record, 12);

/** Frees a buffer now, because V8 lets tens of megabytes of them pile up. */
export function discard({ buffer, byteLength }: Uint8Array): void {
  if (byteLength === buffer.byteLength) (buffer as ArrayBuffer).transfer(0);
}

/** Resolves when `data`, which is encrypted in place, may be reused. @param index counts the stream's records from 0 */
export async function writeRecord(to: Writable, key: Buffer | null, index: number, data: Uint8Array): Promise<void> {
  const cipher = key && createCipheriv(cipherName, key, nonceOf(index));
  if (cipher) transform(cipher, data);
  cipher?.final();
  await new Promise<void>((resolve, reject) => {
    to.write(bigEndian(data.length, lengthBytes));
    to.write(data, (error) => (error ? reject(error) : resolve()));
    if (cipher) to.write(cipher.getAuthTag());
  });
}

function transform(cipher: { update(data: Uint8Array): Uint8Array }, data: Uint8Array): void {
  for (let at = 0; at < data.length; at += sliceBytes) {
    const output = cipher.update(data.subarray(at, at + sliceBytes));
    data.set(output, at);
    discard(output);
  }
}

/** Collects records in one of two buffers, while the consumer works on the other. */
export class RecordReader {
  readonly #key: Buffer | null;
  #batch = Buffer.allocUnsafeSlow(batchBytes);
  #taken = Buffer.allocUnsafeSlow(batchBytes);
  #filled = 0;
  /** The end of the last complete and authentic record in the batch. */
  #verified = 0;
  #part: "length" | "body" | "tag" = "length";
  #missing = lengthBytes;
  /** Ends with the length or the tag. */
  readonly #field = Buffer.alloc(tagBytes);
  #decipher: DecipherGCM | null = null;
  #index = 0;

  constructor(key: Buffer | null) {
    this.#key = key;
  }

  /** Returns how many of the bytes there was room for. @throws FrameError, after which only `take` may be called */
  push(chunk: Buffer): number {
    let used = 0;
    while (used < chunk.length) {
      const isBody = this.#part === "body";
      if (isBody && this.#filled + this.#missing > batchBytes) break;
      const count = Math.min(chunk.length - used, this.#missing);
      const bytes = count === chunk.length ? chunk : chunk.subarray(used, used + count);
      if (isBody) {
        this.#batch.set(bytes, this.#filled);
        this.#filled += count;
      } else this.#field.set(bytes, tagBytes - this.#missing);
      used += count;
      this.#missing -= count;
      if (this.#missing === 0) this.#nextPart();
    }
    return used;
  }

  /** Returns the data of the complete records, which is valid until the next call. */
  take(): Buffer {
    const [batch, end] = [this.#batch, this.#verified];
    this.#filled = batch.copy(this.#taken, 0, end, this.#filled);
    this.#verified = 0;
    [this.#batch, this.#taken] = [this.#taken, batch];
    return batch.subarray(0, end);
  }

  #nextPart(): void {
    if (this.#part === "length") {
      const length = this.#field.readUInt32BE(tagBytes - lengthBytes);
      if (length === 0 || length > maxRecordBytes) throw new FrameError(`declares a record of ${length} bytes`);
      this.#decipher = this.#key && createDecipheriv(cipherName, this.#key, nonceOf(this.#index++));
      [this.#part, this.#missing] = ["body", length];
    } else if (this.#part === "body" && this.#decipher !== null) {
      transform(this.#decipher, this.#batch.subarray(this.#verified, this.#filled));
      [this.#part, this.#missing] = ["tag", tagBytes];
    } else {
      try {
        this.#decipher?.setAuthTag(this.#field).final();
      } catch {
        throw new FrameError("sent a record that was not encrypted for this stream");
      }
      this.#verified = this.#filled;
      [this.#part, this.#missing] = ["length", lengthBytes];
    }
  }
}
