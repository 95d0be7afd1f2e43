import assert from "node:assert/strict";
import { PassThrough } from "node:stream";
import { test } from "node:test";
import { EventStream } from "../../../src/http/event-stream.js";
import { primaryView } from "./fake-view.js";

test("a history entry from just after the first client connected is sent", (t) => {
  t.mock.timers.enable({ apis: ["setInterval"] });
  let view = primaryView();
  const stream = new EventStream(
    () => view,
    () => false,
  );
  const output = new PassThrough({ objectMode: true });
  stream.add(output, async () => true);
  t.after(() => output.destroy());
  const next = () => String(output.read());
  assert.match(next(), /^event: history/);
  assert.match(next(), /^event: state/);
  const entry = { index: 99, atMs: 1, kind: "notice", token: null, node: null, text: "just now" } as const;
  view = { ...view, history: [...view.history, entry] };
  t.mock.timers.tick(250);
  assert.match(next(), /^event: history\n.*just now/);
});
