import assert from "node:assert/strict";
import { test } from "node:test";
import type { Pool } from "../../../src/cli/routing/pgbouncer/console.js";
import { StrandedClients } from "../../../src/cli/routing/pgbouncer/stranded.js";

const failing: Pool = {
  ...{ database: "d", user: "u", pool_mode: "transaction", cl_active: 0, cl_waiting: 1 },
  ...{ sv_active: 0, sv_idle: 0, sv_used: 0, sv_tested: 0, sv_login: 0 },
};

/** The first thing that the follower does to PgBouncer, and after how many seconds. */
async function firstAction(pools: Pool[], paused: string[] = []): Promise<string | undefined> {
  const actions: string[] = [];
  let second = 0;
  const console = {
    pools: async () => pools,
    pausedDatabases: async () => paused,
    disconnect: async (database: string) => actions.push(`disconnect ${database} at ${second}`) > 0,
    expireWaiting: async () => void actions.push(`expire at ${second}`),
  };
  const stranded = new StrandedClients(console, () => {});
  for (; second < 600; second++) await stranded.check(second * 1000);
  return actions[0];
}

test("clients whose server login keeps failing are disconnected", async () => {
  assert.equal(await firstAction([failing]), "disconnect d at 2");
});

test("a failing login does not disconnect the database's other clients", async () => {
  for (const other of [{ cl_active: 1, cl_waiting: 0 }, { sv_login: 1 }])
    assert.equal(await firstAction([failing, { ...failing, user: "v", ...other }]), "expire at 120");
});

test("clients keep waiting for a slow login, a full pool or a paused database", async () => {
  assert.equal(await firstAction([{ ...failing, sv_login: 1 }]), undefined);
  assert.equal(await firstAction([{ ...failing, sv_active: 20 }]), undefined);
  assert.equal(await firstAction([failing], ["d"]), undefined);
});
