import { crc32c } from "../../../../src/storage/crc32c.js";

/** The pg_control of a primary that has been shut down. @param write changes fields before the checksum is computed */
export function controlFileImage(
  version: number,
  crcAt: number,
  write: (bytes: Buffer) => void = () => undefined,
): Buffer {
  const bytes = Buffer.alloc(8192);
  bytes.writeBigUInt64LE(7_000_000_000_000_000_001n, 0);
  bytes.writeUInt32LE(version, 8);
  bytes.writeUInt32LE(1, 16);
  bytes.writeBigUInt64LE(0x1_0000_0028n, 32);
  bytes.writeUInt32LE(3, 48);
  bytes.writeDoubleLE(1234567, 208);
  bytes.writeUInt32LE(16_777_216, 228);
  write(bytes);
  bytes.writeUInt32LE(crc32c(bytes.subarray(0, crcAt)), crcAt);
  return bytes;
}
