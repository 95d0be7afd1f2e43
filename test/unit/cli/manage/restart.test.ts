import assert from "node:assert/strict";
import { test } from "node:test";
import type { CliError } from "../../../../src/cli/errors.js";
import { planRestart, type RestartOptions } from "../../../../src/cli/manage/restart.js";
import type { NodeView } from "../../../../src/control/types.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

const options: RestartOptions = {
  node: null,
  rolling: true,
  pendingOnly: false,
  candidate: null,
  deadlineMs: 1000,
  yes: true,
  dryRun: false,
};

const streaming = { role: "standby", state: "streaming" } as const;
const primary = { role: "primary", state: "running" } as const;

function view(changes: Partial<NodeView> = {}): NodeView {
  return primaryView({
    primary: "a",
    phase: "steady",
    members: [
      fakeMember(1, "a", { ...primary, pendingRestart: true }),
      fakeMember(2, "b", streaming),
      fakeMember(3, "c", { ...streaming, pendingRestart: true }),
      fakeMember(4, "w", { role: "witness", state: "running" }),
    ],
    ...changes,
  });
}

test("a rolling restart takes the standbys first and ends with a switchover", () => {
  assert.deepEqual(planRestart(view(), options), { restarts: ["b", "c"], switchover: { from: "a", to: "b" } });
  assert.deepEqual(planRestart(view(), { ...options, pendingOnly: true, candidate: "c" }), {
    restarts: ["c"],
    switchover: { from: "a", to: "c" },
  });
});

test("only what waits for a restart is restarted when that is asked for", () => {
  const members = [fakeMember(1, "a", primary), fakeMember(2, "b", { ...streaming, pendingRestart: true })];
  assert.deepEqual(planRestart(view({ members }), { ...options, pendingOnly: true }), {
    restarts: ["b"],
    switchover: null,
  });
});

test("a node in maintenance is in other hands: it is neither waited for nor restarted", () => {
  const away = fakeMember(2, "b", { role: "stopped", state: "unreachable", maintenance: { sinceMs: 1 } });
  const members = [fakeMember(1, "a", primary), away, fakeMember(3, "c", streaming)];
  assert.deepEqual(planRestart(view({ members }), options), { restarts: ["c"], switchover: { from: "a", to: "c" } });
  const alone = view({ members: [fakeMember(1, "a", primary), away] });
  assert.throws(() => planRestart(alone, options), /nobody can take over from a while b is in maintenance/);
});

test("a primary that is alone is restarted as it is", () => {
  const members = [fakeMember(1, "a", primary)];
  assert.deepEqual(planRestart(view({ members }), options), { restarts: ["a"], switchover: null });
  assert.deepEqual(planRestart(view({ members }), { ...options, rolling: false, node: "a" }), {
    restarts: ["a"],
    switchover: null,
  });
});

test("a delayed standby, which nobody promotes, need not stream", () => {
  const { tags } = fakeMember(2, "b", {});
  const delayed = { role: "standby", state: "in recovery", tags: { ...tags, nofailover: true } } as const;
  const members = [fakeMember(1, "a", primary), fakeMember(2, "b", delayed), fakeMember(3, "c", streaming)];
  assert.deepEqual(planRestart(view({ members }), options).restarts, ["b", "c"]);
});

test("what can not work is refused before anything is restarted", () => {
  const refusal = (change: Partial<RestartOptions>, changed: Partial<NodeView> = {}) => {
    try {
      planRestart(view(changed), { ...options, ...change });
    } catch (error) {
      const { exitCode, message } = error as CliError;
      return `${exitCode}: ${message}`;
    }
    return "accepted";
  };
  const lame = [fakeMember(1, "a", primary), fakeMember(2, "b", { role: "standby", state: "in recovery" })];
  assert.equal(
    refusal({}, { members: lame }),
    "1: b does not stream (in recovery): restarting others now could leave no standby",
  );
  assert.equal(refusal({}, { phase: "recruit" }), "1: there is no healthy primary");
  assert.equal(refusal({ candidate: "a" }), "2: a may not become primary: it is the primary");
  assert.equal(refusal({ candidate: "w" }), "2: w is a witness: it has no server");
  assert.equal(refusal({ rolling: false }), "2: name one node, or use --rolling for all of them");
  assert.equal(refusal({ node: "b" }), "2: name one node, or use --rolling for all of them");
  assert.equal(refusal({ rolling: false, node: "a" }), "2: a is the primary: its restart would be a failover");
  assert.equal(refusal({ rolling: false, node: "x" }), '2: there is no node "x"');
  assert.equal(
    refusal({ rolling: false, node: "b", pendingOnly: true }),
    "2: --pending and --candidate belong to --rolling",
  );
});
