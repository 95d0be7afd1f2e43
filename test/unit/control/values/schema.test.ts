import assert from "node:assert/strict";
import { test } from "node:test";
import { documentSchema } from "../../../../src/control/state/config.js";
import { jsonObject, parse } from "../../../../src/control/values/schema.js";

test("a record keeps every key, also those that objects inherit, and sorts them", () => {
  const given = JSON.parse('{"prototype":1,"constructor":{"b":[],"a":null},"__proto__":2}');
  assert.equal(
    JSON.stringify(parse(jsonObject, given)),
    '{"__proto__":2,"constructor":{"a":null,"b":[]},"prototype":1}',
  );
});

test("an error names the field and what was expected, but not the value, which can be a secret", () => {
  for (const [document, message] of [
    [{ nodes: { a: { pg_hba: "secret" } } }, "nodes.a.pg_hba: expected Array"],
    [{ slots: { s: { type: "secret" } } }, "slots.s.type: expected one of physical, logical"],
    [{ slots: { s: { type: "logical" } } }, "slots.s.database: expected a value"],
    [{ quorum: { acks: "secret" } }, "quorum.acks: expected an integer of at least 1"],
    [{ other: "secret" }, "other: expected no such field"],
  ] as const)
    assert.throws(() => parse(documentSchema, document), { message });
});
