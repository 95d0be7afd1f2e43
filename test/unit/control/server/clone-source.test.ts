import assert from "node:assert/strict";
import { test } from "node:test";
import {
  type CloneRequest,
  chooseCloneSources,
  considersStandbys,
  describeCloneSource,
  whyNotCloneSource,
} from "../../../../src/control/server/clone-source.js";
import { unresponsiveFinding } from "../../../../src/control/server/volumes/findings.js";
import type { MemberView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

const standbys = [
  { node: "b", replayLsn: "0/F0" },
  { node: "c", replayLsn: "0/100" },
];
const defaults = { requested: undefined, hasCommand: false, prefersStandby: false, isRetry: false, primary: "a" };
const configured = { hasCommand: true, prefersStandby: true };

for (const [request, expected] of [
  [{}, "primary"],
  [configured, "command c primary"],
  [{ ...configured, isRetry: true }, "primary"],
  [{ ...configured, requested: "command" }, "command"],
  [{ ...configured, requested: "primary" }, "primary"],
  [{ ...configured, requested: "a" }, "primary"],
  [{ ...configured, requested: "b" }, "b"],
  [{ requested: "standby" }, "c"],
  [{ requested: "b", isRetry: true }, "b primary"],
  [{ prefersStandby: true, nearby: ["a"] }, "primary"],
  [{ prefersStandby: true, nearby: ["b"] }, "b primary"],
  [{ prefersStandby: true, suspects: ["c"] }, "b primary"],
  [{ requested: "c", suspects: ["c"] }, "c"],
  [{ requested: "gone" }, ""],
  [{ requested: "gone", isRetry: true }, "primary"],
] satisfies Array<[Partial<CloneRequest>, string]>) {
  test(`the clone sources for ${JSON.stringify(request)} are [${expected}]`, () => {
    const sources = chooseCloneSources({ ...defaults, ...request }, standbys);
    assert.equal(
      sources.map((source) => (source.kind === "standby" ? source.standby.node : source.kind)).join(" "),
      expected,
    );
  });
}

test("the most advanced standby is copied, but one in the same site comes first", () => {
  const all = [{ node: "d", replayLsn: "0/F0" }, ...standbys];
  const chosen = (nearby: string[]) => chooseCloneSources({ ...defaults, requested: "standby", nearby }, all);
  assert.deepEqual(chosen([]), [{ kind: "standby", standby: standbys[1] }]);
  assert.deepEqual(chosen(["b"]), [{ kind: "standby", standby: standbys[0] }]);
});

test("the standbys are contacted only if one of them might be copied", () => {
  const considers = (request: Partial<CloneRequest>) => considersStandbys({ ...defaults, ...request });
  assert.deepEqual([{}, { nearby: ["a", "b"] }, { nearby: ["b"] }].map(considers), [false, false, true]);
  assert.deepEqual(
    ["primary", "command", "a", "standby", "b"].map((requested) => considers({ ...configured, requested })),
    [false, false, false, true, true],
  );
});

test("without backups, a standby named repository can be copied", () => {
  const standby = { node: "repository", replayLsn: "0/100" };
  const sources = chooseCloneSources({ ...defaults, requested: "repository" }, [standby]);
  assert.deepEqual(sources, [{ kind: "standby", standby }]);
});

/** Asks the primary a whether c can be cloned from `requested`. `changes` apply to the members that they name. */
function whyNot(requested: string, changes: Record<string, Partial<MemberView>> = {}): string | null {
  const members = ["a", "b", "c"].map((name, at) => fakeMember(at + 1, name, { ...changes[name] }));
  return whyNotCloneSource(primaryView({ members }), "c", requested);
}

test("a keyword, the primary or another streaming standby can be requested as the source", () => {
  for (const requested of ["primary", "standby", "command", "a", "b"]) assert.equal(whyNot(requested), null, requested);
  assert.equal(whyNot("c"), 'node "c" cannot be cloned from itself');
  assert.equal(whyNot("d"), 'node "d" does not exist');
});

test("a standby that does not stream cannot be requested as the source", () => {
  const idle = { b: { state: "in recovery" } } as const;
  assert.equal(whyNot("b", idle), 'node "b" is not a streaming standby');
  assert.equal(whyNot("standby", idle), "no other standby is streaming");
  assert.equal(whyNot("primary", idle), null);
});

test("a node that is being promoted does not count as a standby, although it still streams", () => {
  assert.equal(whyNot("standby", { b: { role: "promoting" } }), "no other standby is streaming");
});

test("each kind of source has its own description", () => {
  assert.deepEqual(
    [undefined, "primary", "standby", "command", "repository", "b"].map((one) => describeCloneSource(one, true)),
    [
      "its configured source (by default the primary)",
      "the primary",
      "a standby",
      "pg_replica.clone_command",
      "the backup repository",
      'node "b"',
    ],
  );
  assert.equal(describeCloneSource("repository", false), 'node "repository"');
});

test("a standby that lacks a volume cannot be requested as the source", () => {
  const incomplete = { b: { findings: [unresponsiveFinding()] } };
  for (const requested of ["b", "standby"]) assert.match(whyNot(requested, incomplete) ?? "", /"b" lacks a volume/);
  assert.equal(whyNot("primary", incomplete), null);
});
