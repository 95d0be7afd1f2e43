import assert from "node:assert/strict";
import { test } from "node:test";
import { DatabaseKeeper } from "../../../../src/agent/config/database-keeper.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import type { Heard } from "../../../../src/control/peers/heard.js";
import type { Token } from "../../../../src/control/values/token.js";
import type { DatabaseState } from "../../../../src/postgres/replication/marker-database.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";
import { nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

function primary() {
  const cluster = steadyCluster(["a", "b", "c"]);
  const clock = new SteppedClock();
  const heard = new Map<number, Heard>();
  const lease = { token: cluster.first, open: true };
  const marked: Token[] = [];
  const database = {
    name: "postgres",
    state: "intact" as DatabaseState,
    mayPark: false,
    allowReplacement: async (mayPark: boolean): Promise<void> => {
      database.mayPark = mayPark;
    },
  };
  const keeper = new DatabaseKeeper({
    ...nodeContext,
    selfName: "a",
    clock,
    lease,
    config: () => ({ markerKey: "key" }) as AgentConfig,
    state: () => cluster.state,
    gossip: heard,
    server: {
      markerDatabase: database,
      writeMarker: async ({ token }) => {
        marked.push(token);
        database.state = "intact";
      },
    },
  });
  const run = async (seconds: number) => {
    for (let second = 0; second < seconds; second += 1) {
      await keeper.poll();
      await clock.advance(1000);
    }
  };
  return { keeper, database, heard, lease, marked, run };
}

test("the database may be replaced unless a member's agent has no workers", async () => {
  const { database, heard, run } = primary();
  await run(1);
  assert.equal(database.mayPark, true);
  heard.set(2, { receivedAtMs: 0, gossip: gossip(2, { facts: { usesLogin: true } }) });
  await run(1);
  assert.equal(database.mayPark, false);
});

test("only an open primary puts the marker back, after giving a dump time to create the extension", async () => {
  const { database, lease, marked, run } = primary();
  database.state = "new";
  await run(2);
  assert.deepEqual(marked, []);
  lease.open = false;
  await run(5);
  assert.deepEqual(marked, []);
  lease.open = true;
  await run(5);
  assert.deepEqual(marked, [lease.token]);
});

test("a database that stays missing is reported by the primary", async () => {
  const { keeper, database, lease, marked, run } = primary();
  database.state = "missing";
  await run(3);
  assert.equal(keeper.findings.length, 0);
  await run(3);
  assert.match(keeper.findings[0]?.problem ?? "", /database "postgres" does not exist/);
  lease.open = false;
  assert.deepEqual([keeper.findings, marked], [[], []]);
});
