import assert from "node:assert/strict";
import { test } from "node:test";
import type { CliError } from "../../../../src/cli/errors.js";
import { planRestart, type RestartOptions } from "../../../../src/cli/manage/restart-plan.js";
import { completeFindings } from "../../../../src/control/diagnosis/older-releases.js";
import { factsOf, findingOf, warning } from "../../../../src/control/values/findings.js";
import type { NodeView } from "../../../../src/control/view/node-view.js";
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

test("--pending skips nodes without a pending restart", () => {
  const members = [fakeMember(1, "a", primary), fakeMember(2, "b", { ...streaming, pendingRestart: true })];
  assert.deepEqual(planRestart(view({ members }), { ...options, pendingOnly: true }), {
    restarts: ["b"],
    switchover: null,
  });
});

test("a standby that is down prevents a restart with --pending only if one is pending", () => {
  const down = fakeMember(2, "b", { role: "stopped", state: "unreachable" });
  const plan = (pendingRestart: boolean) => {
    const members = [fakeMember(1, "a", primary), down, fakeMember(3, "c", { ...streaming, pendingRestart })];
    return planRestart(view({ members }), { ...options, pendingOnly: true });
  };
  assert.deepEqual(plan(false), { restarts: [], switchover: null });
  assert.throws(() => plan(true), /b is not streaming/);
});

test("a node in maintenance is neither waited for nor restarted", () => {
  const away = fakeMember(2, "b", { role: "stopped", state: "unreachable", maintenance: { sinceMs: 1 } });
  const members = [fakeMember(1, "a", primary), away, fakeMember(3, "c", streaming)];
  assert.deepEqual(planRestart(view({ members }), options), { restarts: ["c"], switchover: { from: "a", to: "c" } });
  const alone = view({ members: [fakeMember(1, "a", primary), away] });
  assert.throws(() => planRestart(alone, options), /no node can take over from a while b is in maintenance/);
});

test("a primary without standbys is restarted in place", () => {
  const members = [fakeMember(1, "a", primary)];
  assert.deepEqual(planRestart(view({ members }), options), { restarts: ["a"], switchover: null });
  assert.deepEqual(planRestart(view({ members }), { ...options, rolling: false, node: "a" }), {
    restarts: ["a"],
    switchover: null,
  });
});

test("a delayed standby tagged nofailover need not stream", () => {
  const { tags } = fakeMember(2, "b", {});
  const delayed = { role: "standby", state: "in recovery", tags: { ...tags, nofailover: true } } as const;
  const members = [fakeMember(1, "a", primary), fakeMember(2, "b", delayed), fakeMember(3, "c", streaming)];
  assert.deepEqual(planRestart(view({ members }), options).restarts, ["b", "c"]);
});

test("an impossible plan is refused before anything is restarted", () => {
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
    "1: b is not streaming (in recovery): restarting others now could leave no standby",
  );
  assert.equal(refusal({}, { phase: "recruit" }), "1: there is no healthy primary");
  assert.equal(refusal({ candidate: "a" }), '2: cannot promote node "a": it is the primary');
  assert.equal(refusal({ candidate: "w" }), "2: w is a witness: it has no server");
  assert.equal(refusal({ rolling: false }), "2: specify a node, or --rolling for all nodes");
  assert.equal(refusal({ node: "b" }), "2: specify a node, or --rolling for all nodes");
  assert.equal(refusal({ rolling: false, node: "a" }), "2: a is the primary, and restarting it would cause a failover");
  assert.equal(refusal({ rolling: false, node: "x" }), '2: there is no node "x"');
  assert.equal(refusal({ rolling: false, node: "b", candidate: "c" }), "2: --candidate requires --rolling");
});

test("a node's own answer overrides its gossip", () => {
  const pending = new Map(
    ["a", "b", "c"].map((name) => [name, { settings: name === "b" ? ["port"] : [], limits: [] }]),
  );
  assert.deepEqual(planRestart(view(), { ...options, pendingOnly: true }, pending), {
    restarts: ["b"],
    switchover: null,
  });
});

test("every combination of raised and lowered limits takes effect without leaving a standby below the primary", () => {
  const nodes = ["a", "b", "c"];
  const values = [50, 100, 200];
  for (const wanted of values.flatMap((first) => values.map((second) => [first, second]))) {
    const limits = wanted
      .map((configured, index) => ({ name: `limit${index}`, running: 100, configured, wasRaised: false }))
      .filter(({ configured }) => configured !== 100);
    const pending = new Map(nodes.map((node) => [node, { limits, settings: limits.map(({ name }) => name) }]));
    const { restarts, switchover } = planRestart(view(), { ...options, pendingOnly: true }, pending);
    for (const configured of wanted) {
      const running = new Map(nodes.map((node) => [node, 100]));
      for (const node of restarts) {
        running.set(node, node === "a" ? configured : Math.max(configured, running.get("a")!));
        assert.equal(running.get("a"), Math.min(...running.values()), `${wanted}: ${restarts}`);
      }
      if (switchover !== null) running.set("a", Math.max(configured, running.get(switchover.to)!));
      assert.deepEqual([...running.values()], [configured, configured, configured], `${wanted}: ${restarts}`);
    }
  }
});

test("the successor can be promoted in quorum mode, and is chosen by site and then by priority", () => {
  const successor = (ofB: object, changes: Partial<NodeView> = {}) => {
    const members = view().members.map((one) => ({
      ...one,
      tags: { ...one.tags, site: "east", ...(one.name === "b" && ofB) },
    }));
    return planRestart(view({ members, ...changes }), options).switchover?.to;
  };
  assert.equal(successor({ nosync: true }, { synchronous: "quorum" }), "c");
  assert.equal(successor({ nosync: true }, { synchronous: "async" }), "b");
  assert.equal(successor({ site: "west" }), "c");
  assert.equal(successor({ failoverPriority: -1 }), "c");
  assert.equal(successor({ site: "west", failoverPriority: -1 }, { policies: { sites: { preferred: "west" } } }), "b");
});

test("a standby to which a switchover would be refused is the last choice as the successor", () => {
  const successor = (ofB: object) => {
    const members = view().members.map((member) => (member.name === "b" ? { ...member, ...ofB } : member));
    return planRestart(view({ members }), options).switchover?.to;
  };
  const blocking = (operation: string) => ({
    facts: factsOf(completeFindings([{ ...warning("compare", "b", "", ""), blocks: [operation] }])),
  });
  for (const operation of ["promotion", "switchover", "slots"])
    assert.equal(successor(blocking(operation)), "c", operation);
  assert.equal(
    successor({ mismatches: [findingOf({ sortsDifferently: true }, warning("collation", "b", "", ""))] }),
    "c",
  );
  assert.equal(successor(blocking("rejoin")), "b");
});
