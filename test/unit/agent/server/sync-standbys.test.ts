import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import { SyncStandbys } from "../../../../src/agent/server/sync-standbys.js";
import type { SyncList } from "../../../../src/control/state/durability.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { formatSyncList } from "../../../../src/postgres/replication/sync-standbys.js";
import { quorumCluster } from "../../control/fixtures.js";

const oneOfTwo = { members: [2, 3], acks: 1 };

/** A server with `list` in force, whose standbys flush nothing. Its clock advances only while it sleeps. */
async function serverWith(list: SyncList) {
  const seen = { nowMs: 0 };
  const keeper = new SyncStandbys(
    {
      setSyncList: async () => undefined,
      writeRecord: async () => "0/100",
      isFlushedBy: async () => false,
    },
    {
      ...systemClock,
      now: () => seen.nowMs,
      after(ms, run) {
        seen.nowMs += ms;
        queueMicrotask(run);
        return () => undefined;
      },
    },
  );
  await keeper.set(list, 1000);
  return { keeper, seen };
}

function observed(synchronousStandbyNames: string | null, requiredStandbys: number | null): ServerObservation {
  return { reachable: requiredStandbys !== null, synchronousStandbyNames, requiredStandbys } as ServerObservation;
}

/** Returns the list that is still known to be in force after these observations. */
async function knownAfter(list: SyncList, observations: ReadonlyArray<ServerObservation | null>) {
  const { keeper } = await serverWith(list);
  const { state } = quorumCluster();
  return observations.map((one) => keeper.known(state, one).list).at(-1);
}

test("only the list that was set is in force", async () => {
  const { keeper } = await serverWith(oneOfTwo);
  assert.equal(keeper.isInForce({ ...oneOfTwo }), true);
  assert.equal(keeper.isInForce({ ...oneOfTwo, acks: 2 }), false);
  assert.equal(keeper.isInForce({ members: [2], acks: 1 }), false);
});

test("a list is forgotten only when two consecutive observations of the running server show another", async () => {
  const own = () => observed(formatSyncList(oneOfTwo), 1);
  const other = () => observed("", 0);
  const unreachable = () => observed(null, null);
  const once = other();
  for (const [name, observations, list] of [
    ["two observations", [other(), other()], null],
    ["two observations around an outage", [other(), unreachable(), other()], null],
    ["the same observation twice", [once, once], oneOfTwo],
    ["the list is seen in between", [other(), own(), other()], oneOfTwo],
    ["no second observation", [other(), null], oneOfTwo],
    ["an unreachable server", [unreachable(), unreachable()], oneOfTwo],
  ] as const) {
    assert.deepEqual(await knownAfter(oneOfTwo, observations), list, name);
  }
});

test("an operator's own list does not displace an empty one", async () => {
  const empty = { members: [], acks: 0 };
  assert.deepEqual(await knownAfter(empty, [observed("backup", 0), observed("backup", 0)]), empty);
});

test("an aborted proof ends at once", async () => {
  const { keeper, seen } = await serverWith(oneOfTwo);
  assert.equal(await keeper.prove(oneOfTwo, AbortSignal.abort()), false);
  assert.deepEqual(seen, { nowMs: 0 });
});
