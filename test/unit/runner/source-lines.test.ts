import assert from "node:assert/strict";
import { test } from "node:test";
import { withSourceLines } from "../../runner/source-lines.js";

test("a stack names the TypeScript file and line", () => {
  assert.match(withSourceLines(new Error().stack ?? ""), /test\/unit\/runner\/source-lines\.test\.ts:6:\d+/);
});

test("a frame without a source map stays as it is", () => {
  assert.equal(withSourceLines("at file:///absent.js:1:2"), "at file:///absent.js:1:2");
});
