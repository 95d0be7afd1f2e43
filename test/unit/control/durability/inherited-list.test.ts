import assert from "node:assert/strict";
import { test } from "node:test";
import {
  formatInheritedList,
  listToInherit,
  originalList,
  parseInheritedList,
} from "../../../../src/control/durability/inherited-list.js";

test("each form of synchronous_standby_names keeps its meaning, also when the adoption is repeated", () => {
  for (const [text, meaning] of [
    ["b", "FIRST 1 (b)"],
    ["*", "FIRST 1 (*)"],
    [' "db-2", any1 ', 'FIRST 1 ("db-2", any1)'],
    ["2(b,c)", "FIRST 2 (b,c)"],
    ['any 2 ("x (y)", c, d)', 'ANY 2 ("x (y)", c, d)'],
  ] as const) {
    const list = listToInherit(text);
    assert(list !== null);
    assert.equal(originalList(list), meaning);
    assert.equal(parseInheritedList(text), null);
    assert.deepEqual(listToInherit(formatInheritedList(list)), list);
    assert.deepEqual(parseInheritedList(formatInheritedList(list, ["pg_replica_2", "pg_replica_3"])), list);
  }
});

test("an empty list and that of a former cluster are not inherited", () => {
  for (const text of ["", " ", "ANY 1 (pg_replica_2)"]) assert.equal(listToInherit(text), null);
});
