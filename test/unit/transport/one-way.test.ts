import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { ReturnCalls } from "../../../src/agent/peers/return-calls.js";
import type { AppMessage, RpcRequest } from "../../../src/transport/types.js";
import { SteppedClock } from "../agent/stepped-clock.js";
import { steadyCluster } from "../control/fixtures.js";
import { freePort, startNode, waitForTransport } from "./helpers.js";

/** Node 2 dials node 1, but node 1 has a dead address for it. */
async function oneWayPair(t: TestContext) {
  const [a, b] = [await startNode(t, 1), await startNode(t, 2)];
  a.transport.setPeers([{ id: 2, address: `127.0.0.1:${await freePort()}` }]);
  b.transport.setPeers([{ id: 1, address: `127.0.0.1:${a.port}` }]);
  await waitForTransport("one link", () => a.transport.spoken().has(2) && a.transport.failure(2) !== null);
  return { a, b };
}

const large: AppMessage = { kind: "renewRefused", token: { term: 1, index: 1 }, why: "x".repeat(60_000) };

test("one link carries both directions, whatever the size of a message", async (t) => {
  const { a, b } = await oneWayPair(t);
  await waitForTransport("the link to be reported", () => a.connects.length > 0);
  assert.deepEqual([a.transport.connected(), a.connects], [[2], [2]]);
  a.transport.sendApp(2, large);
  await waitForTransport("the message", () => b.app.length > 0);
  assert.deepEqual([b.app, b.problems], [[{ from: 1, message: large }], []]);
});

test("a command reaches a member that cannot be dialed, under the caller's name only", async () => {
  const { state } = steadyCluster();
  const clock = new SteppedClock();
  const link = { failure: "no answer" as string | null, isLost: false };
  const agents = [1, 2].map((id): ReturnCalls => {
    const sendApp = (to: number, message: AppMessage) => {
      if (message.kind === "request" && !link.isLost)
        void agents[to - 1]?.serve(id, message.requestId, message.request);
      if (message.kind === "response") agents[to - 1]?.answered(id, message.requestId, message.response);
    };
    return new ReturnCalls(
      { clock, state: () => state, transport: { connected: () => [3 - id], failure: () => link.failure, sendApp } },
      { random: () => 0.5, network: { request: async () => ({ ok: true, result: "dialed" }) } },
      async (_, { certifies }) => ({ ok: true, result: ["a", "b", "c"].filter(certifies) }),
    );
  });
  const request: RpcRequest = { kind: "command", command: "view", args: {} };
  const ask = () => clock.finish(agents[0]!.request(state.members[1]!.address, request, 1000, ""));
  assert.deepEqual(await ask(), { ok: true, result: ["a"] });
  link.isLost = true;
  await assert.rejects(ask(), /no answer within 1000 ms/);
  link.failure = null;
  assert.deepEqual(await ask(), { ok: true, result: "dialed" });
});
