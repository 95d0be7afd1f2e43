import assert from "node:assert/strict";
import { test } from "node:test";
import { buildProgram } from "../../../../src/cli/program.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { fakeTerminal, startFakeAgent } from "../fake-agent.js";

const view = primaryView({
  synchronous: "quorum",
  members: [fakeMember(1, "a"), fakeMember(2, "b"), fakeMember(3, "w", { role: "witness", state: "running" })],
});
const differences = [{ path: "nodes.b.parameters.pg_replica.tags", before: null, after: "nosync" }];
const configChange = { changed: true, version: 1, differences, warnings: [], nodes: [] };
const answers: Readonly<Record<string, unknown>> = { view, configChange, pendingRestart: { settings: [], limits: [] } };
const later = "2099-01-01T00:00Z";

for (const [command, expected] of [
  ["remove b", /warning: new commits will have a single copy/],
  ["remove a --force", /warning: new commits will have a single copy/],
  ["reinit b", /until b is back, new commits will have a single copy/],
  ["restart b", /until b is back, new commits will have a single copy/],
  [`restart b --scheduled ${later}`, /until b is back, new commits will have a single copy/],
  ["restart a --in-place", /until a is back, commits will stop/],
  ["restart --rolling", /until b is back, new commits.*until a is back, new commits/s],
  ["switchover", /until a is back, new commits will have a single copy/],
  [`switchover --scheduled ${later}`, /until a is back, new commits will have a single copy/],
  ["failover --candidate b", /until a is back, new commits will have a single copy/],
  ["config set --node b pg_replica.tags=nosync", /warning: new commits will have a single copy/],
  ["maintenance on b", /acknowledged by a alone/],
] as const) {
  test(`"${command}" says what becomes of commits before it asks`, async (t) => {
    const agent = await startFakeAgent((name) => answers[name] ?? null);
    t.after(agent.stop);
    const terminal = fakeTerminal("no");
    const argv = ["node", "pg_replica", ...command.split(" "), "--socket", agent.path];
    await assert.rejects(buildProgram(terminal).parseAsync(argv), { code: "not-confirmed" });
    assert.match(terminal.lines.at(-1) ?? "", /\? \[y\/N\] $/);
    assert.match(terminal.lines.slice(0, -1).join("\n"), expected);
  });
}
