/** PostgreSQL writes its files in the machine's own byte order. */
import { endianness } from "node:os";

export const isLittleEndian: boolean = endianness() === "LE";

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
