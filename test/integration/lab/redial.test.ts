// How a member dials another one whose packets vanish.
import assert from "node:assert/strict";
import { test } from "node:test";
import { isolation } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { Network, outside } from "../../lab/network.js";
import { startNode, waitForTransport } from "../../unit/transport/helpers.js";

inLab("dialing into a partition", () => {
  test("an unanswered attempt is replaced by a new one long before the handshake's deadline", async (t) => {
    const network = await Network.create(["a"]);
    t.after(() => network.close());
    await network.cut(isolation("a", [outside]));
    let attempts = 0;
    // Asked before each new one.
    const random = () => {
      attempts++;
      return 0;
    };
    const tuning = { connectTimeoutMs: 50, handshakeTimeoutMs: 3_600_000, random };
    const node = await startNode(t, 1, { tuning });
    node.transport.setPeers([{ id: 2, address: `${network.host("a").address}:7400` }]);
    await waitForTransport("a third attempt", () => attempts >= 2);
    assert.deepEqual(node.problems, [], "a host that is not there is no problem to report");
  });
});
