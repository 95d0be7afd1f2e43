import assert from "node:assert/strict";
import { test } from "node:test";
import { EventStream } from "../../../src/http/event-stream.js";
import { primaryView } from "./fake-view.js";

test("a history entry from just after the first client connected is sent", async (t) => {
  t.mock.timers.enable({ apis: ["setInterval"] });
  let view = primaryView();
  const stream = new EventStream(
    () => view,
    () => false,
  );
  const reader = stream.open({}, async () => true).body?.getReader() ?? assert.fail("no body");
  t.after(() => reader.cancel());
  const next = async () => new TextDecoder().decode((await reader.read()).value);
  assert.match(await next(), /^event: history/);
  assert.match(await next(), /^event: state/);
  const entry = { index: 99, atMs: 1, kind: "notice", token: null, node: null, text: "just now" } as const;
  view = { ...view, history: [...view.history, entry] };
  t.mock.timers.tick(250);
  assert.match(await next(), /^event: history\n.*just now/);
});
