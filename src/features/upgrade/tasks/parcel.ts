/**
 * What the primary sends to each standby: the manifest, followed by the contents of its files. This stream is cut into
 * compressed parts that each fit into one message between agents. Part 0 lists the digests of the others.
 */
import { createHash } from "node:crypto";
import { closeSync, mkdirSync, openSync, readSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { brotliCompress, brotliDecompress, constants } from "node:zlib";
import * as v from "valibot";
import { UpgradeError } from "./errors.js";
import { inJobs } from "./jobs.js";
import { type Manifest, manifestSchema } from "./manifest.js";

const partBytes = 4 * 1024 * 1024;
/** How many parts are compressed, or fetched, at a time. */
const window = 4;
const fastest = { params: { [constants.BROTLI_PARAM_QUALITY]: 0 }, chunkSize: 1024 * 1024 };

const indexSchema = v.object({
  format: v.literal(1),
  /** Of the new data. It tells one attempt from another. */
  systemIdentifier: v.string(),
  manifestBytes: v.number(),
  digests: v.array(v.string()),
});

const digestOf = (bytes: Buffer) => createHash("sha256").update(bytes).digest("hex");

function* cut(header: Buffer, pgdata: string, manifest: Manifest): Generator<Buffer> {
  let offset = 0;
  for (; header.length - offset >= partBytes; offset += partBytes) yield header.subarray(offset, offset + partBytes);
  let part = Buffer.allocUnsafe(partBytes);
  let used = header.copy(part, 0, offset);
  for (const [path, size] of manifest.files) {
    if (size === 0) continue;
    const file = openSync(join(pgdata, path), "r");
    try {
      for (let left = size; left > 0;) {
        const count = readSync(file, part, used, Math.min(left, partBytes - used), null);
        if (count === 0) throw new Error(`file "${path}" has shrunk`);
        left -= count;
        used += count;
        if (used < partBytes) continue;
        yield part;
        [part, used] = [Buffer.allocUnsafe(partBytes), 0];
      }
    } finally {
      closeSync(file);
    }
  }
  if (used > 0) yield part.subarray(0, used);
}

/** The parcel is not synced, because an upgrade does not outlast a crash of its primary before the commit. */
export async function writeParcel(
  directory: string,
  { pgdata, systemIdentifier }: { readonly pgdata: string; readonly systemIdentifier: string },
  manifest: Manifest,
): Promise<void> {
  mkdirSync(directory, { mode: 0o700 });
  const header = Buffer.from(JSON.stringify(manifest));
  const digests: string[] = [];
  await inJobs(cut(header, pgdata, manifest), window, async (part) => {
    const number = digests.push("");
    const packed = await promisify(brotliCompress)(part, fastest);
    digests[number - 1] = digestOf(packed);
    await writeFile(join(directory, String(number)), packed);
  });
  const index: v.InferOutput<typeof indexSchema> = {
    format: 1,
    systemIdentifier,
    manifestBytes: header.length,
    digests,
  };
  await writeFile(join(directory, "0"), JSON.stringify(index));
}

export type FetchPart = (number: number) => Promise<Buffer>;

export interface OpenParcel {
  readonly manifest: Manifest;
  /** Yields the next `size` bytes of the files' contents. */
  read(size: number): AsyncGenerator<Buffer>;
}

/** @throws UpgradeError, here or from `read`, if the parcel is damaged or belongs to another attempt */
export async function openParcel(fetch: FetchPart, systemIdentifier: string): Promise<OpenParcel> {
  const damaged = (what: string) => new UpgradeError("bad-parcel", `the primary's upgraded files ${what}`);
  const index = v.parse(indexSchema, JSON.parse((await fetch(0)).toString()));
  if (index.systemIdentifier !== systemIdentifier) throw damaged("belong to another attempt");
  const unpack = async (number: number) => {
    const packed = await fetch(number);
    if (digestOf(packed) !== index.digests[number - 1]) throw damaged("were damaged in transit");
    return promisify(brotliDecompress)(packed, { maxOutputLength: partBytes, chunkSize: fastest.chunkSize });
  };
  const ahead: Promise<Buffer>[] = [];
  let requested = 0;
  let part: Buffer = Buffer.alloc(0);
  async function* read(size: number): AsyncGenerator<Buffer> {
    for (let left = size; left > 0;) {
      while (ahead.length < window && requested < index.digests.length) {
        const next = unpack(++requested);
        // The error is thrown when this part's turn comes.
        next.catch(() => undefined);
        ahead.push(next);
      }
      if (part.length === 0) part = await (ahead.shift() ?? Promise.reject(damaged("are incomplete")));
      const piece = part.subarray(0, left);
      part = part.subarray(piece.length);
      left -= piece.length;
      yield piece;
    }
  }
  const header = await Array.fromAsync(read(index.manifestBytes));
  return { manifest: v.parse(manifestSchema, JSON.parse(Buffer.concat(header).toString())), read };
}
