import assert from "node:assert/strict";
import { test } from "node:test";
import { parseLoginError } from "../../../../src/postgres/client/login-error.js";

const attempt = (text: string) => `connection to server at "10.0.0.1", port 5432 failed: ${text}\n`;
const refused = attempt("Connection refused\n\tIs the server running on that host and accepting TCP/IP connections?");
const noEntry = attempt(
  "FATAL:  28000: kein pg_hba.conf-Eintrag für Host »10.0.0.2«\nLOCATION:  ClientAuthentication, auth.c:1",
);

test("a translated pg_hba.conf rejection yields the client's address, not the server's", () => {
  const { reason, code, clientAddress, message } = parseLoginError(noEntry);
  assert.deepEqual([reason, code, clientAddress], ["hba", "28000", "10.0.0.2"]);
  assert.doesNotMatch(message, /LOCATION|28000|\n/);
});

test("the attempt that got furthest decides the reason", () => {
  const reasonOf = (...attempts: string[]) => parseLoginError(attempts.join("")).reason;
  assert.equal(reasonOf(refused, refused), "unreachable");
  assert.equal(reasonOf(refused, noEntry), "hba");
  assert.equal(reasonOf(refused, attempt("SSL error: certificate verify failed")), "other");
  assert.equal(reasonOf(noEntry, attempt("ВАЖНО:  28P01: пароль")), "wrong-password");
});

test("a server that is starting counts as unreachable", () => {
  assert.equal(parseLoginError(attempt("FATAL:  57P03: das Datenbanksystem startet")).reason, "unreachable");
});
