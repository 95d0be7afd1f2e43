import assert from "node:assert/strict";
import { test } from "node:test";
import { patroniProblem } from "../../../../bench/failover/patroni-cluster.js";

test("without Patroni and etcd the comparison says what to install", (context) => {
  const path = process.env.PATH;
  context.after(() => {
    process.env.PATH = path;
  });
  process.env.PATH = "/nowhere";
  assert.match(patroniProblem() ?? "", /^patroni and etcd not found: .*apt-get install/);
});
