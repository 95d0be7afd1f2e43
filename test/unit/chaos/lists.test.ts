import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLists, keys, keysOf, type Lists, Readings } from "../../chaos/checks/lists.js";

/** Every number in each of its lists, in this order. */
function listsOf(ids: readonly number[]): Map<number, number[]> {
  return new Map(Array.from({ length: keys }, (_, key) => [key, ids.filter((id) => keysOf(id).includes(key))]));
}

function inTurn(ids: readonly number[]) {
  return ids.map((id, at) => ({ id, sentMs: 10 * at, ackedMs: 10 * at + 5 }));
}

const ids = [1, 2, 3, 4, 5, 6, 7, 8];
const lists = listsOf(ids);
const first = lists.get(1) as number[];

function see(items: readonly number[], lossAllowed = false, now: Lists = lists): string[] {
  return checkLists(now, inTurn(ids), [{ server: "b", token: "4.7", key: 1, items }], () => lossAllowed);
}

test("an append goes to one list or to two", () => {
  const sizes = new Set(Array.from({ length: 100 }, (_, id) => keysOf(id).length));
  assert.deepEqual([...sizes].sort(), [1, 2]);
});

test("the list check passes if every read shows the appends in order", () => {
  assert.ok(first.length >= 3);
  for (let length = 0; length <= first.length; length++) assert.deepEqual(see(first.slice(0, length)), []);
});

test("appends at the same time may come in any order", () => {
  const together = ids.map((id) => ({ id, sentMs: 0, ackedMs: 100 }));
  assert.deepEqual(
    checkLists(listsOf([...ids].reverse()), together, [], () => false),
    [],
  );
});

test("an unacknowledged append may be present or absent", () => {
  assert.deepEqual(
    checkLists(lists, inTurn(ids.slice(0, 4)), [], () => false),
    [],
  );
});

test("detects a list whose order contradicts the order in which clients appended", () => {
  const problems = checkLists(listsOf([...ids].reverse()), inTurn(ids), [], () => false);
  assert.match(problems[0] ?? "", /which had been acknowledged when/);
});

test("detects a partially applied transaction", () => {
  const id = ids.find((candidate) => keysOf(candidate).length === 2) as number;
  const [one, other] = keysOf(id);
  const half = new Map(lists).set(
    one as number,
    (lists.get(one as number) ?? []).filter((item) => item !== id),
  );
  assert.deepEqual(
    checkLists(half, [], [], () => false),
    [`${id} was appended to ${one} and ${other}, and is in ${other}`],
  );
});

test("detects a duplicate number, and a number in the wrong list", () => {
  assert.equal(checkLists(new Map([[1, [...first, first[0] as number]]]), [], [], () => false).length >= 1, true);
  const stray = ids.find((id) => !keysOf(id).includes(1)) as number;
  const problems = checkLists(new Map(lists).set(1, [...first, stray]), [], [], () => false);
  assert.match(problems.join(), new RegExp(`${stray} was appended to`));
});

test("detects the loss of an observed append, even if only readers saw it", () => {
  assert.deepEqual(see([...first, 999]), [
    `b (token 4.7) showed list 1 with 999 at position ${first.length}, which is gone`,
  ]);
});

test("detects a read whose order differs from the final list", () => {
  const swapped = [first[1] as number, first[0] as number];
  assert.match(see(swapped)[0] ?? "", /which is elsewhere in it/);
});

test("if loss is allowed, an observed list may lose its tail but not an element in the middle", () => {
  assert.deepEqual(see([...first, 999, 1000], true), []);
  assert.match(see([...first.slice(0, 1), 999, ...first.slice(1)], true)[0] ?? "", /which is elsewhere in it/);
});

test("a reading is dropped only if a longer one from the same server and token begins with it", () => {
  const readings = new Readings();
  const source = { server: "b", token: "4.7", key: 1 };
  for (const items of ["{1}", "{1,2}", "{1,2,3}", "{1,2}", "{1,2,3}", "{1,2,34}", "{1,3}"])
    readings.add({ ...source, items });
  const others = [{ server: "c" }, { token: "5.9" }, { key: 2 }].map((change) => ({ ...source, ...change }));
  for (const other of others) readings.add({ ...other, items: "{1}" });
  readings.add({ ...source, key: 3, items: "{}" });
  assert.deepEqual(readings.lists, [
    { ...source, items: [1, 2, 3] },
    { ...source, items: [1, 2, 34] },
    { ...source, items: [1, 3] },
    ...others.map((other) => ({ ...other, items: [1] })),
    { ...source, key: 3, items: [] },
  ]);
});
