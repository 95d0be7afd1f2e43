import assert from "node:assert/strict";
import { test } from "node:test";
import { refusalOf } from "../../../../src/agent/consensus/command-gate.js";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { newMember, steadyCluster, tags } from "../../control/fixtures.js";

test("once any protocol 2 command has taken effect, an absent member blocks no other", () => {
  const withSite = {
    type: "updateMember",
    member: { id: 1, ...newMember("a", { tags: { ...tags, site: "east" } }) },
  } as const;
  for (const first of [withSite, { type: "poolerKey", digest: "d", valid: true }] as const) {
    const cluster = steadyCluster(["a", "b", "c"]);
    const refusal = () =>
      refusalOf({ type: "notice", text: "", atMs: 0, by: "a" }, decodeState(encodeState(cluster.state)), 1);
    assert(!("protocol" in cluster.state), "0.1.0 rejects unknown fields in snapshots");
    assert.equal(refusal()?.code, "old-member");
    cluster.apply(first);
    assert.equal(refusal(), null);
  }
});
