import assert from "node:assert/strict";
import { test } from "node:test";
import { updatedPeerList } from "../../../../src/agent/adapters/provisioning/peer-list.js";
import { parsePeers } from "../../../../src/cli/node/peers.js";
import type { Member } from "../../../../src/control/state/member.js";

function update(peers: string, names: readonly string[], superseded: readonly string[] = []): string | null {
  const members = names.map((name) => ({ name, address: `${name}:1` }) as Member);
  return updatedPeerList({ nodeId: "a", peers: parsePeers(peers) }, { members, superseded });
}

test("the peer list follows the membership and keeps the operator's addresses", () => {
  assert.equal(update("a=[fd00::1]:2,b=b:1", ["a", "c"]), "a=[fd00::1]:2,c=c:1");
  assert.equal(update("b=moved:1,a=a:1", ["a", "b"]), null);
});

test("nodes given up by force-quorum stay listed, and a removed node keeps its list", () => {
  assert.equal(update("a=a:1,b=b:1", ["a", "c"], ["old"]), "a=a:1,c=c:1,b=b:1");
  assert.equal(update("a=a:1,b=b:1", ["b", "c"]), null);
});
