// Reconnecting to a member whose packets are dropped.

import assert from "node:assert/strict";
import { test } from "node:test";
import { waitFor } from "../../harness/wait.js";
import { isolation } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { Network, outside } from "../../lab/network.js";
import { startNode } from "../../unit/transport/helpers.js";

inLab("dialing into a partition", () => {
  test("an unanswered connection attempt is retried long before the handshake times out", async (t) => {
    const network = await Network.create(["a"]);
    t.after(() => network.close());
    await network.cut(isolation("a", [outside]));
    let attempts = 0;
    // Called before each retry.
    const random = () => {
      attempts++;
      return 0;
    };
    const tuning = { connectTimeoutMs: 50, handshakeTimeoutMs: 3_600_000, random };
    const node = await startNode(t, 1, { tuning });
    node.transport.setPeers([{ id: 2, address: `${network.host("a").address}:7400` }]);
    await waitFor("a third attempt", () => attempts >= 2);
    assert.deepEqual(node.problems, [], "an unreachable host is not reported as a problem");
  });
});
