import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { CommandName } from "../../../../src/agent/api/table.js";
import { ScheduledSwitchovers } from "../../../../src/agent/commands/schedule.js";
import { CommandError } from "../../../../src/agent/errors.js";
import type { Args } from "../../../../src/agent/requests/context.js";
import {
  type Finding,
  findingOf,
  type Operation,
  restartBlocker,
  warning,
} from "../../../../src/control/values/findings.js";
import type { Status } from "../../../../src/raft/types.js";
import { type Cluster, quorumCluster, steadyCluster } from "../../control/fixtures.js";
import { standbyCluster, tagNofailover } from "../../control/standby-cluster/builders.js";
import { type ContextFacts, fakeContext, runCommand } from "./fake-context.js";

interface Facts extends Pick<ContextFacts, "members"> {
  readonly cluster?: () => Cluster;
  /** What each node's checks find, or how the request to it fails. */
  readonly findings?: Readonly<Record<string, readonly Finding[] | Error>>;
  readonly dead?: readonly number[];
}

const typo = restartBlocker("configuration", "work_men", "a typo", "Fix it.");
const blocking = (operation: Operation): Finding => ({ ...typo, blocks: [operation] });
const noLoginTo = (peer: number): Finding => ({ ...blocking("replication"), check: "login", peer });
const unreachable = new CommandError("unreachable", "connection refused");

/** The agent of node a, which is the primary by default. A node tests only the logins that it is asked to test. */
function agent({ cluster = steadyCluster, findings = {}, dead = [], ...facts }: Facts = {}) {
  const loginsOf: Record<string, unknown> = {};
  const check = async (name: string, logins: unknown) => {
    loginsOf[name] = logins;
    const found = findings[name] ?? [];
    if (found instanceof Error) throw found;
    return found.filter(({ peer }) => peer === undefined || !Array.isArray(logins) || logins.includes(peer));
  };
  const fake = fakeContext(cluster(), {
    ...facts,
    isAlive: (id) => !dead.includes(id),
    checkReadiness: (logins) => check("a", logins),
    askMember: ({ name }, _, { logins }) => check(name, logins),
  });
  return { ...fake, loginsOf };
}

/** `refusal` matches the message, and is null if the operation is allowed. */
function testCases(args: Args, cases: ReadonlyArray<readonly [what: string, facts: Facts, refusal: RegExp | null]>) {
  for (const [what, facts, refusal] of cases) {
    test(`is ${refusal === null ? "allowed" : "refused"} ${what}`, async () => {
      const result = runCommand(agent(facts).context, "preflight", args);
      await (refusal === null ? result : assert.rejects(result, { code: "not-ready", message: refusal }));
    });
  }
}

describe("a readiness check", () => {
  test("runs on this node unless another is named", async () => {
    const { context, asked } = agent({ findings: { a: [typo], b: [noLoginTo(3)] } });
    assert.deepEqual(await runCommand(context, "check", {}), [{ ...typo, facts: {} }]);
    assert.deepEqual(await runCommand(context, "check", { node: "b" }), [
      { ...noLoginTo(3), facts: { cannotReplicateFrom: [3] } },
    ]);
    assert.deepEqual(asked, [["b", "check", {}]]);
  });

  test("tests only the requested logins, and ignores entries that are not node IDs", async () => {
    const { context, loginsOf } = agent();
    await runCommand(context, "check", { logins: [2, "c", null] });
    await runCommand(context, "check", { node: "b", logins: [3] });
    assert.deepEqual(loginsOf, { a: [2], b: [3] });
  });

  test("reports why a node could not be checked", async () => {
    for (const [facts, problem] of [
      [{ dead: [2] }, "not checked: the node is unreachable"],
      [{ findings: { b: unreachable } }, "not checked: connection refused"],
    ] as const) {
      const [finding] = await runCommand(agent(facts).context, "check", { node: "b" });
      assert.deepEqual([finding?.level, finding?.problem], ["unknown", problem]);
    }
  });
});

describe("a restart", () => {
  const fellBack = { config: { version: 2, failed: true } };
  const pending = { pendingRestart: true };
  testCases({ restart: "b" }, [
    ["if the server would not start again", { findings: { b: [typo] } }, /"b" would fail to restart/],
    ["if only another server would not start again", { findings: { a: [typo] } }, null],
    ["if the node cannot be checked", { findings: { b: unreachable } }, null],
    ["if it would end streaming for good", { findings: { b: [noLoginTo(1)] } }, /"b" would fail to replicate/],
    [
      "if the node already fails to stream",
      { findings: { b: [noLoginTo(1)] }, members: { b: { state: "starting" } } },
      null,
    ],
    ["if only the login to another standby fails", { findings: { b: [noLoginTo(3)] } }, null],
    ["with pending settings", { members: { b: pending } }, null],
    [
      "with pending settings that another node could not start with",
      { members: { b: pending, c: fellBack } },
      /"c" did not start/,
    ],
    ["without pending settings, although another node has fallen back", { members: { a: pending, c: fellBack } }, null],
    [
      "for the node that has fallen back, so that it can try the new settings again",
      { findings: { b: [{ ...typo, check: "fallback" }] }, members: { b: { ...pending, ...fellBack } } },
      null,
    ],
  ]);

  test("needs no login test in a standby cluster, which has no primary", async () => {
    const { context, loginsOf } = agent({ cluster: standbyCluster });
    await runCommand(context, "preflight", { restart: "b" });
    assert.deepEqual(loginsOf, { b: [] });
  });
});

describe("a switchover to b", () => {
  const pooler = (peer?: number): Facts => ({
    findings: { a: [findingOf({ wouldStrandPooler: true }, { ...blocking("switchover"), ...(peer && { peer }) })] },
  });
  testCases({ target: "b" }, [
    [
      "if b lacks an access rule, which is not quoted",
      {
        findings: {
          b: [{ ...blocking("switchover"), problem: "it lacks host all all", publicProblem: "it lacks a rule" }],
        },
      },
      /would lock clients out as the primary: it lacks a rule/,
    ],
    ["if a pooler can follow to no node", pooler(), /"b" would lose clients/],
    ["if a pooler cannot log in to b", pooler(2), /"b" would lose clients/],
    ["if a pooler cannot log in to another standby", pooler(3), null],
  ]);
  testCases({ target: "b", force: true }, [["with force, although a pooler cannot follow", pooler(), null]]);
});

describe("a switchover to any node", () => {
  const noHook = [blocking("promotion")];
  testCases({}, [
    ["if one candidate cannot be promoted", { findings: { c: noHook } }, /"c" cannot be promoted/],
    ["if only the primary cannot be promoted", { findings: { a: noHook } }, null],
    [
      "if only a node that is tagged nofailover cannot be promoted",
      { cluster: () => tagNofailover(steadyCluster(), 3), findings: { c: noHook } },
      null,
    ],
    [
      "if the primary cannot log in to a candidate that does not answer",
      { findings: { a: [noLoginTo(3)], c: unreachable } },
      null,
    ],
    ["in a standby cluster, where it stops no server", { cluster: standbyCluster, findings: { a: [typo] } }, null],
  ]);
});

describe("a switchover in a cluster with two collation versions", () => {
  const shown = warning("collation", "c", "c sorts text by libc 2.36 and not 2.28", "Install the same version.");
  const mismatch = findingOf({ sortsDifferently: true }, shown);
  const mixed = { members: { c: { mismatches: [mismatch] } } };
  const upgraded = { members: { b: mixed.members.c, c: mixed.members.c } };
  testCases({ force: true }, [
    ["if it is forced, but names none of the standbys that all differ", upgraded, /sorts text/],
  ]);
  testCases({ target: "c" }, [
    ["if the named candidate differs from the primary", mixed, /^c sorts text by libc 2.36/],
    ["if only the candidate's clock differs", { members: { c: { mismatches: [{ ...shown, check: "clock" }] } } }, null],
  ]);
  testCases({ target: "b" }, [["if only another standby differs", mixed, null]]);
  testCases({}, [
    ["if another standby can take over", mixed, null],
    ["if all standbys differ", upgraded, /sorts text/],
    ["if the standby that differs is down", { ...mixed, dead: [3] }, null],
  ]);
  testCases({ target: "c", force: true }, [
    ["if it is forced", mixed, null],
    ["if it is forced but a check fails", { ...mixed, findings: { c: [blocking("promotion")] } }, /cannot be promoted/],
  ]);

  test("needs force when it is requested or scheduled, but not as a failover", async () => {
    const at = "2030-01-01T00:00Z";
    const run = (command: CommandName, args: Args) =>
      runCommand(agent(mixed).context, command, { target: "c", ...args }, { gossip: new Map() });
    await assert.rejects(run("failover", { planned: true }), { code: "not-ready", hint: /--force/ });
    await assert.rejects(run("schedule", { at }), { code: "not-ready" });
    assert.match(String(await run("failover", { planned: true, force: true })), /to c started/);
    assert.match(String(await run("schedule", { at, force: true })), /to c scheduled/);
    assert.match(String(await run("failover", { planned: false })), /to c started/);
  });

  test("keeps the operator's consent until the scheduled time", async () => {
    for (const force of [true, false]) {
      const cluster = steadyCluster();
      const { context, clock, submitted } = agent({ ...mixed, cluster: () => cluster });
      const drain = { timeoutMs: null, force };
      cluster.apply({ type: "schedule", from: cluster.first, target: 3, dueMs: 1000, due: "then", drain });
      new ScheduledSwitchovers({
        clock,
        driver: { state: cluster.state, status: () => ({ role: "leader" }) as Status },
        submit: context.submit,
        preflight: (target, isForced) => runCommand(context, "preflight", { target, force: isForced }),
        log: { warning: () => undefined },
      }).poll(1000);
      await clock.advance(0);
      const types = submitted.map(({ type }) => type);
      assert.deepEqual(types, force ? ["startScheduled"] : ["startScheduled", "cancelHandover"]);
    }
  });
});

test("a scheduled switchover that falls due during an operation is canceled", async () => {
  const cluster = steadyCluster();
  const steps = [{ action: "restart", node: "b", text: "restart b" }] as const;
  const plan = { kind: "rollingRestart", primary: "a", timeoutMs: 1, steps } as const;
  cluster.apply({ type: "schedule", from: cluster.first, target: 3, dueMs: 1000, due: "then" });
  cluster.apply({ type: "startOperation", id: 1, plan, requestedBy: "ann" });
  const { clock } = agent({ cluster: () => cluster });
  new ScheduledSwitchovers({
    clock,
    driver: { state: cluster.state, status: () => ({ role: "leader" }) as Status },
    submit: async (command) => cluster.try(command),
    preflight: async () => null,
    log: { warning: () => undefined },
  }).poll(1000);
  await clock.advance(0);
  assert.equal(cluster.state.handover, null);
  assert.match(cluster.state.history.at(-1)?.text ?? "", /canceled: operation 1 \(rolling restart\) is at step 1/);
});

describe("a switchover to a named node", () => {
  const twoAcks = { cluster: () => quorumCluster(["a", "b", "c", "d"], 2), findings: { c: [noLoginTo(2)] } };
  testCases({ target: "b" }, [
    [
      "if the candidate would lock clients out",
      { findings: { b: [blocking("switchover")] } },
      /"b" would lock clients out/,
    ],
    ["if the candidate would lose a slot", { findings: { b: [blocking("slots")] } }, /"b" needs attention/],
    ["if enough other standbys can confirm the candidate's commits", twoAcks, null],
    ["if one of the standbys that it would need is down", { ...twoAcks, dead: [4] }, /"c" would fail to replicate/],
  ]);

  test("tests the standbys' logins only if the old primary alone cannot confirm commits", async () => {
    for (const [acks, expected] of [
      [1, { a: [2], b: [] }],
      [2, { a: [2], b: [2], c: [2] }],
    ] as const) {
      const { context, loginsOf } = agent({ cluster: () => quorumCluster(["a", "b", "c"], acks) });
      await runCommand(context, "preflight", { target: "b" });
      assert.deepEqual(loginsOf, expected);
    }
  });
});

describe("a node whose data differs", () => {
  const differs: Finding = { ...blocking("promotion"), check: "compare" };

  test("is passed over by a switchover without a candidate", async () => {
    const { context, submitted } = agent({ findings: { b: [differs] } });
    await runCommand(context, "failover", { planned: true, warned: true });
    assert.deepEqual(
      submitted.map((command) => command.type === "handover" && command.target),
      [3],
    );
  });

  testCases({ target: "b" }, [["as the candidate", { findings: { b: [differs] } }, /"b" should not be the primary/]]);
  testCases({}, [["as the only standby that is up", { findings: { b: [differs] }, dead: [3] }, /"b" should not be/]]);
});
