import assert from "node:assert/strict";
import { test } from "node:test";
import pg from "pg";
import { isUnknownOutcome, NotCommitted } from "../../../../src/cli/demo/cluster-writer.js";

function refusal(code: string): pg.DatabaseError {
  const error = new pg.DatabaseError("no", 0, "error");
  error.code = code;
  return error;
}

test("what the server refused is not there", () => {
  for (const code of ["25006", "40001", "53100"]) assert.equal(isUnknownOutcome(refusal(code)), false, code);
});

test("a session that the server ended, or a server that says so, leaves it unknown", () => {
  for (const code of ["57P01", "57P02", "08007"]) assert.equal(isUnknownOutcome(refusal(code)), true, code);
});

test("a connection that broke leaves it unknown, unless the commit had not been sent", () => {
  const broken = new Error("Connection terminated unexpectedly");
  assert.equal(isUnknownOutcome(broken), true);
  assert.equal(isUnknownOutcome(new NotCommitted("before the commit", { cause: broken })), false);
});
