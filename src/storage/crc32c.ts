/** CRC-32C (Castagnoli, reflected polynomial 0x82F63B78), as PostgreSQL uses for WAL. */
import { endianness } from "node:os";

const table = makeTable();
/** The effect of a byte that is followed by 0, 1, 2 and 3 more. */
const slices = [table, delayed(table), delayed(delayed(table)), delayed(delayed(delayed(table)))] as const;
/** A shorter input is not worth the aligned copy. */
const leastBytesForWords = endianness() === "LE" ? 256 : Number.POSITIVE_INFINITY;

function delayed(slice: Int32Array): Int32Array {
  return slice.map((crc) => (crc >>> 8) ^ table[crc & 0xff]!);
}

/** Signed, because the agent runs without V8's optimizer, and would allocate every number of 2 ** 31 or more. */
function makeTable(): Int32Array {
  const result = new Int32Array(256);
  for (let byte = 0; byte < 256; byte++) {
    let crc = byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc & 1) === 1 ? (crc >>> 1) ^ 0x82f63b78 : crc >>> 1;
    result[byte] = crc;
  }
  return result;
}

/** Unsigned 32-bit checksum of `bytes`; pass an earlier result as `previous` to continue it. */
export function crc32c(bytes: Uint8Array, previous = 0): number {
  let crc = ~previous;
  const wordBytes = bytes.length < leastBytesForWords ? 0 : bytes.length - (bytes.length % 4);
  if (wordBytes > 0) crc = addWords(crc, new Int32Array(new Uint8Array(bytes.subarray(0, wordBytes)).buffer));
  for (let i = wordBytes, end = bytes.length; i < end; i++) crc = (crc >>> 8) ^ table[(crc ^ bytes[i]!) & 0xff]!;
  return ~crc >>> 0;
}

/** Takes four bytes in a step, because a failover waits for checksums and V8 may only interpret this. */
function addWords(start: number, words: Int32Array): number {
  const [fourth, third, second, first] = slices;
  let crc = start;
  for (let i = 0, end = words.length; i < end; i++) {
    crc ^= words[i]!;
    crc = first[crc & 0xff]! ^ second[(crc >> 8) & 0xff]! ^ third[(crc >> 16) & 0xff]! ^ fourth[crc >>> 24]!;
  }
  return crc;
}
