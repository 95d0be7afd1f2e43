import assert from "node:assert/strict";
import { test } from "node:test";
import * as v from "valibot";
import { describeError } from "../../../src/control/errors.js";

test("a validation error names the field without quoting its value", () => {
  const schema = v.object({ node: v.object({ port: v.number() }) });
  for (const [input, message] of [
    [{ node: { port: "secret" } }, 'field "node.port" is missing or invalid'],
    ["secret", "it has an unexpected structure"],
  ]) {
    assert.throws(
      () => v.parse(schema, input),
      (error) => describeError(error) === message,
    );
  }
});
