import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { ArchivePermit } from "../../../../src/agent/server/archive-permit.js";
import { reportedDamage } from "../../../../src/control/retention/archive-gaps.js";
import type { Token } from "../../../../src/control/values/token.js";
import type { LocalServer } from "../../../../src/postgres/types.js";
import type { TimelineObstacle } from "../../../../src/postgres/wal/archived-timelines.js";
import { steadyCluster } from "../../control/fixtures.js";
import { LogLines, nodeContext } from "../fakes.js";

function node(failures = 0, archivedTimelines?: LocalServer["archivedTimelines"]) {
  const cluster = steadyCluster();
  const asked: number[] = [];
  const lease: { token: Token | null } = { token: null };
  const chooseTimeline = async (timeline: number) => {
    if (asked.push(timeline) <= failures) throw new Error("I/O error");
  };
  const time = { nowMs: 0 };
  const log = new LogLines().logger;
  const permit = new ArchivePermit({
    ...nodeContext,
    log,
    state: () => cluster.state,
    lease,
    clock: { ...nodeContext.clock, now: () => time.nowMs },
    submit: async (command) => {
      cluster.apply(command);
      return { ok: true };
    },
    server: { chooseTimeline, archivedTimelines },
  });
  return { cluster, asked, lease, permit, time };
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

test("a timeline that the archive has from another history is held back and reported, until the archive is replaced", async () => {
  let obstacle: TimelineObstacle | null = { kind: "taken", timeline: 2 };
  const archive = {
    firstAnswer: Promise.resolve(),
    newest: 2,
    refresh: async () => undefined,
    obstacleTo: async () => obstacle,
  };
  const { cluster, asked, lease, permit, time } = node(0, archive);
  lease.token = cluster.first;
  const update = async () => {
    time.nowMs += 10_000;
    permit.update();
    await nextTurn();
  };
  await update();
  await update();
  assert.deepEqual(asked, []);
  assert.match(permit.findings[0]?.problem ?? "", /has timeline 2 from another history/);
  assert.deepEqual(
    reportedDamage(cluster.state).map(({ timeline }) => timeline),
    [2],
  );
  obstacle = null;
  await update();
  assert.deepEqual([asked, permit.findings], [[2], []]);
});
