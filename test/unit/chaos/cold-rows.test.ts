import assert from "node:assert/strict";
import { test } from "node:test";
import { checkColdRows, coldTables } from "../../chaos/checks/cold-rows.js";

const rows = coldTables.flatMap((table) => Array.from({ length: 100 }, (_, at) => ({ table, id: at + 1, value: 0 })));

test("a node passes if it has exactly the acknowledged rows", () => {
  assert.deepEqual(checkColdRows("b", rows), []);
});

test("an uncommitted DELETE, UPDATE or INSERT that has taken effect is reported", () => {
  const [first = assert.fail(), ...rest] = rows;
  const problems = [rest, [{ ...first, value: 1 }, ...rest], [first, ...rows]].flatMap((found) =>
    checkColdRows("b", found),
  );
  assert.deepEqual(problems, [
    "cold_0 on b has 99 of 100 acknowledged rows, and 0 that nobody committed",
    "cold_0 on b has 99 of 100 acknowledged rows, and 1 that nobody committed",
    "cold_0 on b has 100 of 100 acknowledged rows, and 1 that nobody committed",
  ]);
});
