import assert from "node:assert/strict";
import { test } from "node:test";
import type { FeatureAdapter } from "../../../../src/agent/adapters/features.js";
import { rotation } from "../../../../src/features/rotation/index.js";

test("the search for an unfinished rotation runs once, and does not block the agent", async () => {
  const { credentials = assert.fail() } = rotation.adapter({} as Parameters<FeatureAdapter>[0]);
  const search = credentials.areChanging();
  assert.equal(await Promise.race([search, "pending"]), "pending");
  await Promise.allSettled([search]);
  assert.equal(credentials.areChanging(), search);
});
