import assert from "node:assert/strict";
import { test } from "node:test";
import { roleCommands } from "../../../../src/cli/standby-cluster/role.js";
import { primaryView } from "../../http/fake-view.js";

test("a demotion does not take a restarted agent's earlier state for a failover", async () => {
  const before = primaryView();
  const replaying = { ...before, token: null, applied: before.applied - 1 };
  const views = [before, replaying, { ...before, standbyCluster: {} }];
  const call = async (command: string) => (command === "view" ? views.shift() : { warnings: [] });
  const lines: string[] = [];
  const terminal = { print: (line: string) => lines.push(line) };
  await roleCommands["demote-cluster"]({ call } as never, { yes: true, timeout: 60 } as never, terminal as never);
  assert.match(lines.join(), /now a standby cluster/);
});
