import assert from "node:assert/strict";
import { PassThrough, Writable } from "node:stream";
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

test("a reader of changes gets only a heartbeat while clocks and positions advance, and the others get four states a second", (t) => {
  t.mock.timers.enable({ apis: ["setInterval", "Date"] });
  let paused = false;
  const slots = Array.from(
    { length: 100 },
    (_, index) => ({ name: `s${index}`, plugin: null, restartLsn: "1/0" }) as const,
  );
  const view = primaryView();
  const stream = new EventStream(
    () => ({
      ...view,
      paused,
      self: { ...view.self, leaseRemainingMs: 3000 - (Date.now() % 700) },
      members: view.members.map((member) => ({
        ...member,
        lastSeenMs: Date.now() % 90,
        lsn: `1/${Date.now()}` as const,
      })),
      retention: { slots, nativeSlots: [], lostSlots: [], archivedLsn: "1/0" },
    }),
    () => false,
  );
  const connect = (wantsOnlyChanges: boolean) => {
    const chunks: string[] = [];
    const output = new Writable({
      write(chunk, _encoding, done) {
        chunks.push(String(chunk));
        done();
      },
    });
    stream.add(output, async () => true, wantsOnlyChanges);
    t.after(() => output.destroy());
    return () => chunks.splice(0);
  };
  const names = (chunks: string[]) => chunks.map((chunk) => /^event: (\w+)/.exec(chunk)?.[1]);
  const tick = (count: number) => {
    for (let done = 0; done < count; done++) t.mock.timers.tick(250);
  };
  const [changes, all] = [connect(true), connect(false)];
  assert.deepEqual(names(changes()), ["history", "state"]);
  tick(4);
  const states = all();
  assert.deepEqual(names(states), ["history", "state", "state", "state", "state", "state"]);
  const [beat = "", ...more] = changes();
  assert.deepEqual(more, []);
  assert.match(
    beat,
    /^event: heartbeat\ndata: \{"atMs":1000,"leaseRemainingMs":2700,.*"lsn":"1\/1000".*"retainedBytes":\[4096,/,
  );
  assert(beat.length * 10 < (states.at(-1)?.length ?? 0));

  // This reader connects in a state that lasts for less than a tick.
  paused = true;
  const late = connect(true);
  paused = false;
  tick(1);
  assert.match(late().at(-1) ?? "", /^event: state\n.*"paused":false/);
  assert.deepEqual(changes(), []);
  paused = true;
  tick(2);
  assert.deepEqual(names(changes()), ["state"]);
});

test("a brief stream ends within half a second, and the next one gets only what has changed since", (t) => {
  t.mock.timers.enable({ apis: ["setInterval"] });
  let view = primaryView();
  const stream = new EventStream(
    () => view,
    () => false,
  );
  let after = "";
  const next = () => {
    const output = new PassThrough();
    stream.add(output, async () => true, true, after);
    t.mock.timers.tick(250);
    t.mock.timers.tick(250);
    assert(output.writableEnded && stream.readers === 0);
    let text = "";
    for (let chunk = output.read(); chunk !== null; chunk = output.read()) text += chunk;
    after = /^id: (.+)\n\n$/m.exec(text)?.[1] ?? assert.fail(text);
    return text.match(/(?<=^event: )(history|state)/gm) ?? text.match(/heartbeat/g);
  };
  assert.deepEqual(next(), ["history", "state"]);
  assert.deepEqual(next(), ["heartbeat"]);
  view = { ...view, paused: true };
  assert.deepEqual(next(), ["state"]);
  view = { ...view, history: view.history.slice(1) };
  assert.deepEqual(next(), ["history"]);
});
