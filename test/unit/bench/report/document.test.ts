import assert from "node:assert/strict";
import { test } from "node:test";
import { writeBetween } from "../../../../bench/report/document.js";

const write = (page: string) => writeBetween(page, "BEGIN", "END", "new");

test("generated text replaces only what is between the marks", () => {
  const once = write("before\nBEGIN\nold\nEND\nafter\n");
  assert.equal(once, "before\nBEGIN\n\nnew\n\nEND\nafter\n");
  assert.equal(write(once), once);
});

test("a document without the marks is refused, not overwritten", () => {
  assert.throws(() => write("# Benchmarks\n"), /has no lines/);
});
