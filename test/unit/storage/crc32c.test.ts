import assert from "node:assert/strict";
import { test } from "node:test";
import { crc32c } from "../../../src/storage/crc32c.js";

test("the checksum is the standard's unsigned check value, however the input is split", () => {
  const bytes = Buffer.from("123456789");
  for (let at = 0; at <= bytes.length; at++) {
    assert.equal(crc32c(bytes.subarray(at), crc32c(bytes.subarray(0, at))), 0xe3069283);
  }
});

test("a long input has the checksum of its bytes taken one at a time, at any alignment", () => {
  const all = Buffer.from(Array.from({ length: 5000 }, (_, index) => (index * index) % 257));
  for (let start = 0; start < 8; start++) {
    const bytes = all.subarray(start);
    const bytewise = bytes.reduce((crc, byte) => crc32c(Uint8Array.of(byte), crc), start);
    assert.equal(crc32c(bytes, start), bytewise);
  }
});
