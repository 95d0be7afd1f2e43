// The lists in test/support/matches/known.ts have everything that the product matches, and nothing else.
import assert from "node:assert/strict";
import { test } from "node:test";
import * as known from "../../support/matches/known.js";
import { literalsOf } from "../../support/matches/literals.js";
import { type Match, matchedNames, matchedPhrases, mentions } from "../../support/matches/scan.js";

const textsOf = (entries: readonly known.Known[]) => entries.map(({ text }) => text);

function expectListed(found: readonly Match[], listed: readonly string[]): void {
  const unlisted = found.filter(({ text }) => !listed.includes(text));
  assert.deepEqual(unlisted, [], "add these to test/support/matches/known.ts, under the program that prints them");
}

test("every message that the product matches is listed, and every listed one is matched", () => {
  const found = matchedPhrases();
  const listed = [...textsOf(Object.values(known.messages).flat()), ...Object.values(known.otherMessages).flat()];
  expectListed(found, listed);
  const unused = listed.filter((entry) => !found.some(({ text }) => text === entry));
  assert.deepEqual(unused, [], "remove these from test/support/matches/known.ts");
});

test("every wait event and backend type that the product compares with is listed", () => {
  const names = textsOf([...known.waitEvents, ...known.waitEventTypes, ...known.backendTypes]);
  expectListed(matchedNames(), [...names, ...known.ownNames]);
});

test("every other listed text is still in the product", () => {
  const entries = [known.waitEvents, known.backendTypes, ...Object.values(known.unscannedMessages)].flat();
  assert.deepEqual(
    mentions(textsOf(entries)).filter(({ count }) => count === 0),
    [],
  );
});

test("the literal parts of a pattern include each alternative", () => {
  assert.deepEqual(literalsOf(/^could not (?:open|stat) file "(.*)": \d+ left$/.source), [
    'could not open file "',
    '": ',
    " left",
    'could not stat file "',
  ]);
  assert.deepEqual(literalsOf(/LOG: +redo done|lock files?\./.source), [
    "LOG:",
    "redo done",
    "lock files.",
    "lock file.",
  ]);
});
