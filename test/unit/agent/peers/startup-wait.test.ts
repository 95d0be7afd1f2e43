import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settle } from "node:timers/promises";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { view } from "../../../../src/agent/commands/status.js";
import { GossipTable } from "../../../../src/agent/peers/gossip.js";
import { waitForStartup } from "../../../../src/agent/peers/startup-wait.js";
import type { CommandContext } from "../../../../src/agent/requests/context.js";
import { gossip } from "../../control/fixtures.js";

/** Node 1 of two, which has heard only itself. */
function started() {
  const clock = { nowMs: 0 };
  const gossipTable = new GossipTable(
    1,
    () => 1000,
    () => clock.nowMs,
  );
  gossipTable.listening();
  gossipTable.note(1, gossip(1));
  const agent = {
    clock: systemClock,
    driver: { state: { members: [{ id: 1 }, { id: 2 }] } },
    readBarrier: { caughtUp: false },
    gossipTable,
  };
  const waits = async () =>
    (await Promise.race([waitForStartup(agent), Promise.resolve().then(() => "waits")])) === "waits";
  return { agent, clock, waits };
}

test("a command waits until a new agent has caught up with the log and has heard of every member", async () => {
  const { agent, waits } = started();
  agent.readBarrier.caughtUp = true;
  assert.equal(await waits(), true, "2 was not heard of");
  agent.gossipTable.note(2, gossip(2, { unheard: [1] }));
  assert.equal(await waits(), true, "2 has not noticed this node's return");
  agent.gossipTable.note(2, gossip(2));
  assert.equal(await waits(), false);
  agent.readBarrier.caughtUp = false;
  assert.equal(await waits(), true, "its log may be behind");
  agent.readBarrier.caughtUp = true;
});

test("a silent member or a missing leader delays a command by at most one lease", async () => {
  const { agent, clock, waits } = started();
  const before = waitForStartup(agent);
  clock.nowMs = 1000;
  assert.equal(await waits(), false);
  await before;
});

test("the view for planning a change waits likewise, and an ordinary one does not", async () => {
  const { agent } = started();
  const heard: boolean[] = [];
  const context = { view: () => heard.push(agent.gossipTable.isAlive(2)) } as unknown as CommandContext;
  const views = [view.run(context, { informed: true }, agent), view.run(context, { informed: undefined }, agent)];
  await settle();
  agent.readBarrier.caughtUp = true;
  agent.gossipTable.note(2, gossip(2));
  await Promise.all(views);
  assert.deepEqual(heard, [false, true]);
});
