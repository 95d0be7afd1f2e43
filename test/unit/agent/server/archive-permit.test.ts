import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { ArchivePermit } from "../../../../src/agent/server/archive-permit.js";
import type { Token } from "../../../../src/control/values/token.js";
import { steadyCluster } from "../../control/fixtures.js";
import { LogLines, nodeContext } from "../fakes.js";

function node(failures = 0) {
  const cluster = steadyCluster();
  const asked: number[] = [];
  const lease: { token: Token | null } = { token: null };
  const chooseTimeline = async (timeline: number) => {
    if (asked.push(timeline) <= failures) throw new Error("I/O error");
  };
  const log = new LogLines().logger;
  const permit = new ArchivePermit({
    ...nodeContext,
    log,
    state: () => cluster.state,
    lease,
    server: { chooseTimeline },
  });
  return { cluster, asked, lease, permit };
}

test("a timeline may be archived only by its holder, and only once its opening is in the log", () => {
  const { cluster, asked, lease, permit } = node();
  permit.update();
  cluster.begin();
  const token = cluster.promote(2, cluster.first);
  cluster.grant();
  lease.token = token;
  cluster.apply({ type: "marked", token, timeline: 3, forkLsn: "0/200" });
  permit.update();
  assert.deepEqual(asked, []);
  cluster.opened(3, "0/200");
  permit.update();
  permit.update();
  assert.deepEqual(asked, [3]);
});

test("a permit that could not be written is written again", async () => {
  const { cluster, asked, lease, permit } = node(1);
  lease.token = cluster.first;
  for (let round = 0; round < 3; round++) {
    permit.update();
    await nextTurn();
  }
  assert.deepEqual(asked, [2, 2]);
});
