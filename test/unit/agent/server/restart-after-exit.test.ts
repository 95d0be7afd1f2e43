import assert from "node:assert/strict";
import { test } from "node:test";
import { RestartInPlace, type RestartInPlaceOptions } from "../../../../src/agent/server/restart-in-place.js";
import { steadyCluster } from "../../control/fixtures.js";
import { nodeContext } from "../fakes.js";

test("a restart in place cannot be planned once the server has exited", async () => {
  const { state, first } = steadyCluster();
  const keepsToken = async (serverGone: boolean) => {
    const inPlace = new RestartInPlace({
      ...nodeContext,
      state: () => state,
      submit: async () => ({ ok: true }),
      sendGossip: () => {},
      store: { updateLifecycle: async () => ({}) },
      driver: { refusalOf: () => null } as unknown as RestartInPlaceOptions["driver"],
      postmaster: { unloggedFiles: async () => [] },
      server: { describeUnlogged: async () => [] },
      lease: { token: first, live: true },
      record: { saveLeaseBoot: async () => {} },
      serverStatus: { observation: null, serverGone, leaving: false },
    });
    return [await inPlace.plan(1000), await inPlace.keepToken(first, "0/300")];
  };
  assert.deepEqual(await keepsToken(false), [true, true]);
  assert.deepEqual(await keepsToken(true), [false, false]);
});
