import assert from "node:assert/strict";
import { test } from "node:test";
import type { NodeView } from "../../../../src/control/view/node-view.js";
import { OwnNode } from "../../../../src/features/proxy/agent/own-node.js";
import { readLagLimitMs, type StandbyClients } from "../../../../src/features/proxy/state/keeping-up.js";
import { SteppedClock } from "../../agent/stepped-clock.js";

/** A standby whose replay stands still. */
function standby() {
  const clock = new SteppedClock();
  const server = {
    state: "streaming",
    quorum: true,
    lagBytes: 8 as number | null,
    clients: { busy: [], others: [] } as StandbyClients,
  };
  const node = new OwnNode({
    clock,
    sources: {
      isReplica: () => true,
      rulesInForce: async () => null,
      resolve: async () => [],
      clients: async () => server.clients,
    },
    proxySources: () => [],
    isServerUp: () => server.state === "streaming",
    view: () => {
      const { quorum, state, lagBytes } = server;
      return { quorum, self: { role: "standby", state, replayLsn: "0/100", lagBytes } } as NodeView;
    },
  });
  const laggingAfter = async (ms: number) => {
    await clock.advance(ms);
    await node.refresh();
    return node.condition.lagging;
  };
  return { server, node, laggingAfter };
}

test("a lagging standby asks for its sessions to be ended only if it has clients", async () => {
  const { server, laggingAfter } = standby();
  assert.equal(await laggingAfter(1000), undefined);
  server.clients = { busy: [], others: ["10.0.0.9"] };
  assert.deepEqual(await laggingAfter(1000), server.clients);
});

test("a standby asks for its sessions to be ended once its server has hung for 10 s", async () => {
  const { server, laggingAfter } = standby();
  server.state = "unreachable";
  assert.equal(await laggingAfter(1000), undefined);
  assert.equal(await laggingAfter(readLagLimitMs - 1000), undefined);
  assert.deepEqual(await laggingAfter(1000), { busy: [], others: [] });
  server.state = "stopped";
  assert.equal(await laggingAfter(1000), undefined);
});

test("a standby that has lost the majority says whether it kept up until then", async () => {
  const { server, node, laggingAfter } = standby();
  const offerWith = async (quorum: boolean, lagBytes: number | null) => {
    Object.assign(server, { quorum, lagBytes });
    await laggingAfter(1000);
    const { isReadable, wasKeepingUp } = node.condition;
    return isReadable ? "readable" : wasKeepingUp ? "was keeping up" : "none";
  };
  assert.equal(await offerWith(false, null), "none");
  assert.equal(await offerWith(true, 0), "readable");
  assert.equal(await offerWith(false, null), "was keeping up");
  assert.equal(await offerWith(true, null), "was keeping up");
  assert.equal(await offerWith(true, 8), "none");
  assert.equal(await offerWith(false, null), "none");
});
