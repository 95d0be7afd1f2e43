import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { measureCosts } from "../../../simulation/runner/costs.js";

const file = "simulation/costs.json";

test(`the agents do the work that ${file} records; "npm run costs" accepts a change`, async () => {
  const measured = { ...(await measureCosts(3)), ...(await measureCosts(9)) };
  if (process.env.PG_REPLICA_WRITE_DOCS) writeFileSync(file, `${JSON.stringify(measured, null, 2)}\n`);
  assert.deepEqual(measured, JSON.parse(readFileSync(file, "utf8")));
});
