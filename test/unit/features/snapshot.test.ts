import assert from "node:assert/strict";
import { test } from "node:test";
import { encodeState } from "../../../src/control/consensus/codec.js";
import { steadyCluster } from "../control/fixtures.js";

test("the features' fields keep their released places in a snapshot", () => {
  const bytes = encodeState({
    credentials: { removed: [], unfinished: [], leftOut: [], freshFrom: 0 },
    backups: { repository: null, version: 1, jobs: 0, ended: [], failures: [] },
    poolerKeys: ["key"],
    operations: [],
    ...steadyCluster().state,
  });
  const fields = Object.keys(JSON.parse(new TextDecoder().decode(bytes))).join(" ");
  assert.match(fields, / poolerKeys paused durability leaving superseded backups operations credentials history$/);
});
