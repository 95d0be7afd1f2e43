import assert from "node:assert/strict";
import { test } from "node:test";
import { parsePasswords, withPassword } from "../../../../src/agent/adapters/provisioning/password-file.js";

const others = "# *:*:*:replicator:comment\neast:5432:*:replicator:upstream\n";

test("a new password replaces only the role's general line, and keeps special characters", () => {
  const text = `${others}*:*:*:replicator:o\\:ld\r\n*:*:*:postgres:first\n*:*:*:postgres:second`;
  assert.deepEqual(Object.fromEntries(parsePasswords(text)), { replicator: "o:ld", postgres: "first" });
  const changed = withPassword(text, "replicator", "$&:\\");
  assert.equal(changed, `${others}*:*:*:replicator:$&\\:\\\\\r\n*:*:*:postgres:first\n*:*:*:postgres:second`);
  assert.equal(parsePasswords(changed).get("replicator"), "$&:\\");
});
