import assert from "node:assert/strict";
import { test } from "node:test";
import { crc32c } from "../../../src/storage/crc32c.js";

test("the checksum is the standard's unsigned check value, however the input is split", () => {
  const bytes = Buffer.from("123456789");
  for (let at = 0; at <= bytes.length; at++) {
    assert.equal(crc32c(bytes.subarray(at), crc32c(bytes.subarray(0, at))), 0xe3069283);
  }
});
