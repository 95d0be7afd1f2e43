import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { parse } from "yaml";
import { yaml } from "../../../../src/cli/output/yaml.js";

const lookalikes = [
  "no",
  "On",
  "y",
  "~",
  "null",
  "4.10",
  "0600",
  "0o17",
  "1e3",
  "e3",
  "1_000",
  "12:30",
  "2030-01-31",
  "<<",
  "=",
  "a ",
];

test("YAML 1.1 and 1.2 parsers both read the original value", async () => {
  const text = fc.oneof(fc.constantFrom(...lookalikes), fc.string({ unit: "binary" }), fc.string());
  await fc.assert(
    fc.property(fc.dictionary(text, fc.oneof(text, fc.jsonValue())), (value) => {
      for (const version of ["1.1", "1.2"] as const) {
        assert.equal(JSON.stringify(parse(yaml(value), { version })), JSON.stringify(value));
      }
    }),
    { seed: 1, numRuns: 200 },
  );
});

test("exponents and Unicode line breaks are written as strict YAML 1.1 parsers require", () => {
  assert.equal(yaml([1e-7, 1.5e-7, 7, "a\u0085b\u2028"]), '- 1.0e-7\n- 1.5e-7\n- 7\n- "a\\u0085b\\u2028"');
});

test("a repeated object is written in full, without an alias", () => {
  const tags = { nosync: true };
  assert.equal(yaml([tags, tags]), "- nosync: true\n- nosync: true");
});
