import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { UpdateMonitor, type UpdateMonitorOptions } from "../../../../src/agent/updates/monitor.js";
import { updateFinding } from "../../../../src/control/server/updates.js";
import type { RestartPlan } from "../../../../src/control/state/operations/rolling-restart.js";
import type { MemberView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

type Case = Partial<Record<"a" | "b" | "c", Partial<MemberView>>> & {
  readonly update?: object;
  readonly config?: object;
  readonly unloggedWarning?: string;
  readonly lacking?: readonly number[];
  readonly refused?: readonly string[];
};

/** What the updated primary a requests in ten minutes, if no request has any effect. */
async function attempts(given: Case): Promise<string[]> {
  const plans: RestartPlan[] = [];
  const members = (["a", "b", "c"] as const).map((name, at) => fakeMember(at + 1, name, given[name]));
  const update = { programs: ["PostgreSQL"], installedAtMs: 1, obstacle: null, isRestartSuppressed: true };
  let nowMs = 0;
  const monitor = new UpdateMonitor({
    clock: { now: () => nowMs },
    log: { info() {}, warning() {} },
    config: () => ({ nodeId: "a", restartAfterUpdate: "auto", ...given.config }),
    findUpdate: async () => ({ ...update, ...given.update }),
    isServerUp: () => true,
    lacksRetained: (id: number) => given.lacking?.includes(id) === true,
    view: () => primaryView({ members }),
    async call(command: string, { plan }: { plan: RestartPlan }) {
      if (given.refused?.includes(command)) throw new Error("refused");
      if (command === "startOperation") plans.push(plan);
      return given.unloggedWarning ?? null;
    },
  } as unknown as UpdateMonitorOptions);
  for (; nowMs < 600_000; nowMs += 3000) {
    monitor.tick();
    await setImmediate();
  }
  assert.equal(monitor.findings.length, 1);
  for (const { steps, drain } of plans) assert.equal(drain?.force, steps[0]?.action === "restart");
  return plans.map(({ steps: [step] }) => (step?.action === "switchover" ? `to ${step.to}` : "in place"));
}

test("an updated primary tries one switchover and two restarts in place, and then gives up", async () => {
  assert.deepEqual(await attempts({}), ["to b", "in place", "in place"]);
});

test("an update that dpkg has not finished is an error, with the commands that finish it", () => {
  const update = { programs: ["PostgreSQL"], installedAtMs: 1, obstacle: "dpkg", isRestartSuppressed: true } as const;
  const { level, fix } = updateFinding({ ...update, isUnconfigured: true }, "");
  assert.equal(level, "error");
  assert.match(fix, /"dpkg --configure -a; apt-get install --fix-broken"/);
  assert.doesNotMatch(updateFinding(update, "").fix, /dpkg/);
});

const elsewhere = { tags: { ...fakeMember(1, "a").tags, site: "west" } };
const unsuppressed = { isRestartSuppressed: false };
const cases: ReadonlyArray<[string, Case, string?]> = [
  [
    "prefers the standby with the newer release",
    { b: { serverVersion: "15.9" }, c: { serverVersion: "15.10" } },
    "to c",
  ],
  ["avoids a standby that has yet to restart", { b: { replacedPrograms: ["PostgreSQL"] } }, "to c"],
  ["keeps its unlogged data", { unloggedWarning: "warning" }, "in place"],
  ["avoids a standby that lacks a slot or unarchived WAL", { lacking: [2] }, "to c"],
  ["restarts in place if every standby lacks a slot or unarchived WAL", { lacking: [2, 3] }, "in place"],
  ["stays in its site", { a: elsewhere }, "in place"],
  ["restarts in place if no switchover is safe", { refused: ["preflight"] }, "in place"],
  [
    "restarts on any system if the setting is on",
    { update: unsuppressed, config: { restartAfterUpdate: "on" } },
    "to b",
  ],
  ["only reports where Debian would not have restarted it", { update: unsuppressed }],
  ["only reports an update of pg_replica", { update: { programs: ["pg_replica"] } }],
  ["only reports an update of a library", { update: { programs: ["system"], files: ["libssl.so.3"] } }],
  ["keeps running if it would not start again", { refused: ["preflight", "previewRestart"] }],
  ["restarts in place if its unlogged data cannot be measured", { refused: ["unloggedWarning"] }, "in place"],
  ["restarts in place if a standby is down", { c: { state: "unreachable" } }, "in place"],
  [
    "restarts in place if a node is down in maintenance",
    { c: { state: "unreachable", maintenance: { sinceMs: 1 } } },
    "in place",
  ],
  ["restarts in place if a witness is down", { c: { role: "witness", state: "unreachable" } }, "in place"],
];
for (const [name, given, expected] of cases)
  test(`an updated primary ${name}`, async () => assert.equal((await attempts(given))[0], expected));
