import assert from "node:assert/strict";
import { test } from "node:test";
import pg from "pg";
import { isUnknownOutcome, NotCommitted } from "../../../../src/cli/demo/cluster-writer.js";

function refusal(code: string): pg.DatabaseError {
  const error = new pg.DatabaseError("no", 0, "error");
  error.code = code;
  return error;
}

test("a commit that the server rejected is known to have failed", () => {
  for (const code of ["25006", "40001", "53100"]) assert.equal(isUnknownOutcome(refusal(code)), false, code);
});

test("the outcome is unknown if the server ends the session or reports it as unknown", () => {
  for (const code of ["57P01", "57P02", "08007"]) assert.equal(isUnknownOutcome(refusal(code)), true, code);
});

test("the outcome is unknown after a lost connection, unless the commit had not been sent", () => {
  const broken = new Error("Connection terminated unexpectedly");
  assert.equal(isUnknownOutcome(broken), true);
  assert.equal(isUnknownOutcome(new NotCommitted("before the commit", { cause: broken })), false);
});
