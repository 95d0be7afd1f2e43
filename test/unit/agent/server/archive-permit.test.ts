import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { ArchivePermit } from "../../../../src/agent/server/archive-permit.js";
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

/** A primary on timeline 2. Each update is 10 s after the last. */
function askingPrimary(obstacleTo: () => TimelineObstacle | null) {
  const primary = node(0, {
    firstAnswer: Promise.resolve(),
    newest: 2,
    refresh: async () => undefined,
    obstacleTo: async () => obstacleTo(),
  });
  primary.lease.token = primary.cluster.first;
  const update = async (times: number) => {
    for (let done = 0; done < times; done++) {
      primary.time.nowMs += 10_000;
      primary.permit.update();
      await nextTurn();
    }
  };
  return { ...primary, update };
}

test("a timeline that the archive has from another history is held back and reported, until the archive is replaced", async () => {
  let obstacle: TimelineObstacle | null = { kind: "taken" };
  const { cluster, asked, permit, update } = askingPrimary(() => obstacle);
  await update(20);
  assert.deepEqual(asked, []);
  assert.match(permit.findings[0]?.problem ?? "", /has timeline 2 from another history/);
  assert.match(cluster.state.history.at(-1)?.text ?? "", /does not archive timeline 2/);
  obstacle = null;
  await update(1);
  assert.deepEqual([asked, permit.findings], [[2], []]);
});

test("a timeline is held back for as long as the archive does not answer", async () => {
  let obstacle: TimelineObstacle | null = { kind: "unknown", why: "no route to host" };
  const { asked, permit, update } = askingPrimary(() => obstacle);
  await update(1000);
  assert.deepEqual(asked, []);
  assert.match(permit.findings[0]?.problem ?? "", /no route to host/);
  obstacle = null;
  await update(1);
  assert.deepEqual([asked, permit.findings], [[2], []]);
});
