import "../../../support/features.js";
import assert from "node:assert/strict";
import { test } from "node:test";
import { diagnose } from "../../../../src/control/diagnosis/diagnosis.js";
import { failoverOutlook } from "../../../../src/control/diagnosis/outlook.js";
import { withPlannedWork } from "../../../../src/control/diagnosis/planned.js";
import { groupByCause, verdictsOf, writesVerdict } from "../../../../src/control/diagnosis/problems.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { type Heard, hear } from "../../../../src/control/peers/heard.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import type { MemberView, NodeView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { gossip, steadyCluster } from "../fixtures.js";

const stopped = { role: "stopped", state: "stopped" } as const;
const dead = { role: "stopped", state: "unreachable", lastSeenMs: null } as const;
const stopping = (stopsFor: NonNullable<Gossip["stopsFor"]>) => ({ stopsFor, state: "stopping" }) as const;

interface Scene {
  readonly nodes?: Readonly<Record<string, Partial<MemberView>>>;
  /** The gossip of the node with this ID, and when it arrived. */
  readonly heard?: ReadonlyArray<readonly [id: number, atMs: number, Partial<Gossip>]>;
  /** The kinds of the newest history entries, all from time 0 and about c. */
  readonly history?: readonly string[];
  readonly state?: Partial<ControlState>;
  readonly view?: Partial<NodeView>;
  readonly nowMs?: number;
}

function shown({ nodes = {}, heard = [], history = [], nowMs = 1000, ...scene }: Scene) {
  const entries = history.map((kind, index) => ({ index, atMs: 0, kind, token: null, node: "c", text: "" }));
  const state = { ...steadyCluster().state, leaseMs: 3000, history: entries, ...scene.state };
  const table = new Map<number, Heard>();
  for (const [id, atMs, change] of heard) table.set(id, hear(gossip(id, change), id, table, atMs));
  const members = ["a", "b", "c"].map((name, at) => fakeMember(at + 1, name, nodes[name]));
  const plain = primaryView({ members, phase: state.phase.kind, ...scene.view });
  const view = withPlannedWork(plain, { state, gossip: table, nowMs, wallMs: nowMs });
  const findings = diagnose(view);
  const [outlook, problems] = [failoverOutlook(view), groupByCause(findings)];
  const verdicts = [writesVerdict(view, outlook, problems) ?? [], verdictsOf(view, outlook, problems)].flat();
  const isFailure = [...findings, ...verdicts].some(({ level }) => level === "error");
  return { first: verdicts[0]?.text, isFailure, fixes: problems.flatMap(({ fixes }) => fixes).join("\n") };
}

function expectPlanned(scene: Scene, first: string): void {
  assert.deepEqual(shown(scene), { first, isFailure: false, fixes: "Wait. This is planned work, and ends by itself." });
}

const restart = [[3, 0, stopping("restart")]] as const;

test("a standby that restarts is planned work, also while its agent is away and after the next one has started", () => {
  const first = "a accepts writes, while c is restarting.";
  expectPlanned({ nodes: { c: stopped }, heard: restart }, first);
  expectPlanned({ nodes: { c: dead }, heard: restart, nowMs: 20_000 }, first);
  const starting = { role: "stopped", state: "starting" } as const;
  expectPlanned({ nodes: { c: starting }, heard: [...restart, [3, 500, starting]] }, first);
});

test("a restart is no excuse once it has stalled or ended, nor for another node's failure", () => {
  assert.match(shown({ nodes: { c: stopped }, heard: restart, nowMs: 31_000 }).fixes, /reinit c/);
  assert(shown({ nodes: { c: stopped }, heard: [...restart, [3, 100, {}], [3, 200, stopped]] }).isFailure);
  assert(shown({ nodes: { b: dead, c: stopped }, heard: restart }).isFailure);
  assert(shown({ nodes: { c: stopped }, heard: restart, view: { commitsWait: true, waitingFor: "x" } }).isFailure);
});

test("a requested re-clone is planned work for as long as it advances", () => {
  const cloning = (rejoinPercent: number) => ({ role: "stopped", state: "rejoining", rejoinPercent }) as const;
  const heard = [
    [3, 0, stopping("reinit")],
    [3, 3_000_000, cloning(40)],
    [3, 3_400_000, cloning(40)],
  ] as const;
  const scene = { nodes: { c: cloning(40) }, heard };
  expectPlanned({ ...scene, nowMs: 3_500_000 }, "a accepts writes, while c is being re-cloned on request.");
  assert(shown({ ...scene, nowMs: 3_700_000 }).isFailure);
});

test("a node that has just joined is planned work until it has been up", () => {
  const joining = { nodes: { c: { ...dead, raftRole: "learner" } }, history: ["addMember"] } as const;
  assert.match(shown(joining).fixes, /^(?!.*Start the machine).*planned work/s);
  assert.match(shown({ ...joining, nowMs: 31_000 }).fixes, /Start the machine/);
  assert.match(
    shown({ ...joining, nodes: { c: { ...joining.nodes.c, lastSeenMs: 5000 } } }).fixes,
    /Start the machine/,
  );
});

test("a primary that restarts in place pauses writes, until a failover begins", () => {
  const scene = { nodes: { a: stopped }, heard: [[1, 0, stopping("restart")]] } as const;
  expectPlanned(scene, "Writes are paused: a is restarting.");
  const state = { phase: { kind: "promoted", holder: 2 } } as const;
  assert.match(shown({ ...scene, state, history: ["permitRestart", "begin"] }).first ?? "", /^No node accepts writes/);
});

test("a switchover is no failover, unless the primary fails first, or it needs a second election or stalls", () => {
  const state = { phase: { kind: "promoted", holder: 2 } } as const;
  const scene = { nodes: { a: stopped }, heard: [[1, 0, stopping("switchover")]], state } as const;
  const history = ["opened", "handover", "release", "begin", "promote"];
  expectPlanned({ ...scene, history }, "Writes are paused: a switchover is in progress.");
  for (const change of [
    { history: ["opened", "handover", "begin"] },
    { history: ["handover", "cancelHandover", "release", "begin"] },
    { history: [...history, "begin"] },
    { history: [...history, "opened", "release", "begin"] },
    { history, nowMs: 31_000 },
  ])
    assert.match(shown({ ...scene, ...change }).first ?? "", /^No node accepts writes/, String(change.history));
});

test("the former primary knows from the history that it starts for a switchover", () => {
  const history = ["handover", "release", "begin", "promote", "opened"];
  const scene = { nodes: { c: { role: "stopped", state: "starting" } }, history } as const;
  expectPlanned(scene, "a accepts writes, while c is restarting as a standby for a switchover.");
  assert(shown({ ...scene, nowMs: 31_000 }).isFailure);
  assert(shown({ ...scene, history: history.slice(2) }).isFailure);
});

test("a cluster that a major upgrade has stopped is planned work, until the operation fails", () => {
  const plan = {
    kind: "majorUpgrade",
    timeoutMs: 1000,
    steps: [{ action: "convert", node: "a", text: "run pg_upgrade" }],
  };
  const operation = { id: 1, plan, status: "running", reports: [], updatedAtMs: 0 };
  const during = (change: object) =>
    shown({
      nodes: { a: stopped, b: stopped, c: stopped },
      state: { stop: { operation: 1 }, operations: [{ ...operation, ...change }] } as never,
      view: { isStopped: true },
    });
  assert.deepEqual(during({}), {
    first: "Writes are paused: operation 1 (major upgrade) is at step 1 of 1 (run pg_upgrade).",
    isFailure: false,
    fixes: 'Wait for the operation that has stopped the cluster, or run "pg_replica operation cancel".',
  });
  assert(during({ failure: { message: "no space", hint: "" } }).isFailure);
});
