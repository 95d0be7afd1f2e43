import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { test } from "node:test";
import { instrument } from "../mutation/instrument.js";
import { builtUrl } from "../mutation/mutants.js";
import { guardFiles } from "../mutation/scope.js";

test("each indivisible condition gets a probe, nested ones too", () => {
  const { code, conditions } = instrument("if (!a || (b < (c ? 1 : 2) && d())) e(f ?? g);", "p");
  assert.equal(code, "if (!p(0, a) || (p(2, b < (p(1, c) ? 1 : 2)) && p(3, d()))) e(f ?? g);");
  assert.deepEqual(
    conditions.map(({ text }) => text),
    ["a", "c", "b < (c ? 1 : 2)", "d()"],
  );
});

test("a condition that only chooses the words of a message gets no probe", () => {
  const source = 'say(n > 1 ? "some nodes" : "a node"); be(n > 2 ? "primary" : "standby");';
  assert.deepEqual(
    instrument(source, "p").conditions.map(({ text }) => text),
    ["n > 2"],
  );
});

test("every file in the scope of mutation testing exists", () => {
  assert.deepEqual(
    guardFiles.filter((file) => !existsSync(builtUrl(file))),
    [],
  );
});
