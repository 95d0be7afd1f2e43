import assert from "node:assert/strict";
import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { systemStore } from "../../../../src/agent/adapters/system-store.js";
import { ChangedSettings } from "../../../../src/agent/config/changed-settings.js";
import { temporaryDir } from "../../storage/helpers.js";
import { configOf, LogLines } from "../fakes.js";

const first = { failoverTimeoutMs: 3000, synchronous: "quorum" } as const;
const longer = { ...first, failoverTimeoutMs: 5000 };

async function node(t: TestContext) {
  const stateDir = await temporaryDir(t);
  const log = new LogLines();
  const agent = async (values: ConstructorParameters<typeof ChangedSettings>[0], serverRun = "1 100") => {
    const changed = new ChangedSettings(values, log.logger);
    await changed.resume(systemStore(configOf({ stateDir })), () => serverRun);
    await changed.saved;
    return changed;
  };
  return { stateDir, log, agent };
}

const changes = (changed: ChangedSettings) => [changed.has("failoverTimeoutMs"), changed.has("synchronous")];

test("a setting that is reloaded while no agent runs counts as changed for the next agent", async (t) => {
  const { agent, log } = await node(t);
  assert.deepEqual(changes(await agent(first)), [false, false]);
  assert.deepEqual(changes(await agent(first)), [false, false]);
  assert.deepEqual(changes(await agent(longer)), [true, false]);
  assert.deepEqual(log.lines, []);
});

test("a setting that is reloaded before the agent has its state directory counts as changed", async (t) => {
  const { stateDir, log } = await node(t);
  const changed = new ChangedSettings(first, log.logger);
  assert.equal(changed.note(longer), true);
  assert.equal(changed.note(longer), false);
  await changed.resume(systemStore(configOf({ stateDir })), () => "1 100");
  await changed.saved;
  assert.deepEqual(changes(changed), [true, false]);
});

test("a change survives agent restarts until the cluster accepts it", async (t) => {
  const { agent } = await node(t);
  const values = { ...first, synchronous: "async" } as const;
  const one = await agent(first);
  one.note(values);
  await one.saved;
  const two = await agent(values);
  assert.deepEqual(changes(two), [false, true]);
  two.takenOver("synchronous");
  await two.saved;
  assert.deepEqual(changes(await agent(values)), [false, false]);
});

test("settings that differ after a server restart do not count as changed", async (t) => {
  const { agent } = await node(t);
  const one = await agent(first);
  one.note(longer);
  await one.saved;
  assert.deepEqual(changes(await agent({ ...longer, synchronous: "async" }, "1 160")), [false, false]);
});

test("unreadable server files do not prevent the agent from starting", async (t) => {
  const { stateDir, log } = await node(t);
  await new ChangedSettings(first, log.logger).resume(systemStore(configOf({ stateDir })), () => {
    throw new Error("postmaster.pid can not be read");
  });
  assert.ok(log.has(/may go unnoticed: postmaster.pid can not be read/));
});

test("a file that cannot be read or written is logged and is not fatal", async (t) => {
  const { stateDir, agent, log } = await node(t);
  await writeFile(join(stateDir, "changed-settings"), "{");
  const changed = await agent(first);
  assert.ok(log.has(/replacing invalid state file "changed-settings"/));
  await rm(stateDir, { recursive: true });
  changed.note(longer);
  await changed.saved;
  assert.deepEqual(changes(changed), [true, false]);
  assert.ok(log.has(/may go unnoticed/));
});

test("the nodes that hold up a change of mode are known to the next agent, until the setting changes again", async (t) => {
  const { agent } = await node(t);
  const relaxed = { ...first, synchronous: "async" } as const;
  const changed = await agent(first);
  changed.note(relaxed);
  changed.noteObjectors([2]);
  await changed.saved;
  const next = await agent(relaxed);
  assert.deepEqual(next.objectors, [2]);
  next.note(first);
  await next.saved;
  assert.deepEqual(next.objectors, []);
});
