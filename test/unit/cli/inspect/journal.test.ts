import assert from "node:assert/strict";
import { test } from "node:test";
import { formatJournal } from "../../../../src/cli/inspect/journal.js";
import { publicLog, vocabularyOf } from "../../../../src/cli/inspect/public-log.js";

const server = { _STREAM_ID: "1" };
const journal = (...entries: object[]) =>
  formatJournal(entries.map((entry) => `${JSON.stringify({ __REALTIME_TIMESTAMP: "1000000", ...entry })}\n`).join(""));

test("journal entries become log lines with their time", () => {
  assert.equal(
    journal({ MESSAGE: "Started." }, { ...server, MESSAGE: [...Buffer.from("LOG:  ready")] }, { MESSAGE: null }),
    "1970-01-01T00:00:01.000Z Started.\n1970-01-01T00:00:01.000Z LOG:  ready\n",
  );
});

test("a statement is removed even if the journal splits it or has other entries between its lines", () => {
  const text = journal(
    { ...server, MESSAGE: "\tWHERE card = 4001" },
    { ...server, MESSAGE: "\tAND card = 4002" },
    { ...server, MESSAGE: "STATEMENT:  SELECT 4003", _LINE_BREAK: "line-max" },
    { MESSAGE: "Reloaded." },
    { ...server, MESSAGE: ", 4004" },
    { ...server, MESSAGE: "\tWHERE card = 4005" },
    { ...server, MESSAGE: "LOG:  ready" },
  );
  const shown = publicLog(text, vocabularyOf(["STATEMENT Reloaded LOG ready"]));
  assert.doesNotMatch(shown, /400\d/);
  assert.match(shown, /STATEMENT.*Reloaded.*ready/s);
});
