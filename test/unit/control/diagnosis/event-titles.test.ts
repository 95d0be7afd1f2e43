import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { eventTitle } from "../../../../src/control/view/event-titles.js";

test("every documented kind of event has a title of its own, in plain words", () => {
  const table = readFileSync("docs/reference/history.md", "utf8").split("## Fields")[0] ?? "";
  const firstCells = [...table.matchAll(/^\| (`.*?) \|/gm)].map(([, cell]) => cell).join();
  const titles = [...firstCells.matchAll(/`(\w+)`/g)].map(([, kind = ""]) => eventTitle(kind));
  assert(titles.length > 40);
  assert.equal(new Set([...titles, eventTitle("ofLaterRelease")]).size, titles.length + 1);
  for (const title of titles) assert.doesNotMatch(title, /[a-z][A-Z]/);
});
