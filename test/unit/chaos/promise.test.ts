import assert from "node:assert/strict";
import { test } from "node:test";
import { expectKept, type Lapse, lapsesUnder, lossAllowed } from "../../chaos/promise.js";
import type { Acknowledged } from "../../support/session-writer.js";

let ids = 0;
/** One a millisecond. */
function tenure(token: string, fromMs: number, toMs: number): Acknowledged[] {
  return Array.from({ length: toMs - fromMs + 1 }, (_, index) => {
    const ackedMs = fromMs + index;
    return { id: ++ids, server: token, token, sentMs: ackedMs - 1, ackedMs };
  });
}

const first = tenure("1.5", 100, 110);
const second = tenure("2.9", 200, 210);
const third = tenure("10.3", 300, 310);
const all = [...third, ...first, ...second];

/** Of these three. */
function atRisk(...lapses: Lapse[]): string[] {
  const mayLose = lossAllowed(all, lapses);
  return ["1.5", "2.9", "10.3"].filter(mayLose);
}

test("quorum mode allows no loss, and asynchronous mode only that of a replaced primary's commits", () => {
  assert.deepEqual(atRisk(), []);
  assert.deepEqual(atRisk({ fromMs: 0, toMs: Number.POSITIVE_INFINITY }), ["1.5", "2.9"]);
});

test("a lease lapse without a failover allows no loss of acknowledged commits", () => {
  assert.deepEqual(atRisk({ fromMs: 101, toMs: 109 }, { fromMs: 202, toMs: 208 }), []);
  assert.deepEqual(atRisk({ fromMs: 301, toMs: Number.POSITIVE_INFINITY }), []);
});

test("a failover while the guarantee is suspended puts only earlier primaries' commits at risk", () => {
  assert.deepEqual(atRisk({ fromMs: 105, toMs: 205 }), ["1.5"]);
  assert.deepEqual(atRisk({ fromMs: 150, toMs: 160 }), ["1.5"]);
  assert.deepEqual(atRisk({ fromMs: 205, toMs: 305 }), ["1.5", "2.9"]);
});

test("a lost row is a violation under the guarantee, and otherwise only a primary's last rows may be lost", () => {
  const check = (gone: readonly Acknowledged[], mayLose: (token: string) => boolean) => () =>
    expectKept(
      {
        acknowledged: all,
        indeterminate: [],
        there: new Set(all.filter((row) => !gone.includes(row)).map(({ id }) => id)),
      },
      mayLose,
      "asynchronousMode",
    );
  const firstOnly = (token: string) => token === "1.5";
  assert.deepEqual(check([], firstOnly)(), []);
  assert.deepEqual(check(first.slice(-2), firstOnly)(), ["asynchronousMode"]);
  assert.throws(check(second.slice(-2), firstOnly), /2 are gone/);
  assert.throws(check(first.slice(2, 4), firstOnly), /later ones are there/);
});

test("in asynchronous mode no row may be lost after a round that left every host healthy", () => {
  const always = [{ fromMs: 0, toMs: Number.POSITIVE_INFINITY }];
  assert.deepEqual(atRisk(...lapsesUnder(["serverDies", "streamFreezes"], always)), []);
  assert.deepEqual(atRisk(...lapsesUnder(["serverDies", "hostDies"], always)), ["1.5", "2.9"]);
});
