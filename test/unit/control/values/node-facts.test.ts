import assert from "node:assert/strict";
import { test } from "node:test";
import { completeFindings, completeGossip, completeView } from "../../../../src/control/diagnosis/older-releases.js";
import { featureFailure } from "../../../../src/control/features.js";
import { suspicionFinding } from "../../../../src/control/server/last-copy.js";
import { slowVolumeFinding } from "../../../../src/control/server/speed.js";
import { DamageWatch } from "../../../../src/control/server/stalls/damaged-wal.js";
import {
  lossFinding,
  stalledWriteFinding,
  unresponsiveFinding,
} from "../../../../src/control/server/volumes/findings.js";
import {
  type CheckName,
  evidenceIn,
  type Finding,
  factsOf,
  findingOf,
  unchecked,
  warning,
} from "../../../../src/control/values/findings.js";
import type { NodeFacts } from "../../../../src/control/values/node-facts.js";
import { differenceFindings } from "../../../../src/features/compare/state/record.js";
import { parseAppMessage, parseFindings } from "../../../../src/transport/schemas.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { gossip } from "../fixtures.js";

const warn = (check: CheckName) => warning(check, "b", "", "");
const error = (check: CheckName, ...blocks: string[]): Finding => ({ ...warn(check), level: "error", blocks });

/** Released agents send these findings, and decide on them. */
const cases: ReadonlyArray<[Finding, NodeFacts]> = [
  [error("storage", "voting", "promotion"), { cannotVote: true, cannotWrite: true, cannotBePromoted: true }],
  [error("configuration", "restart", "replication"), { cannotReplicate: true }],
  [error("slots", "slots"), { refusesSwitchover: true, losesSlots: true }],
  [error("drift", "switchover"), { refusesSwitchover: true }],
  [{ ...error("pooler", "switchover"), peer: 2 }, { wouldStrandPooler: true }],
  [error("fallback", "restart"), { hasFallenBack: true }],
  [warn("collation"), { sortsDifferently: true }],
  [warn("node"), { isUnchecked: true }],
  [error("streaming"), { isHung: true }],
  [error("replay", "reads"), { isHung: true, hasDamagedWal: true, cannotServeReads: true }],
  [warn("replay"), {}],
  [error("compare", "promotion"), { differs: true, cannotBePromoted: true }],
  [error("volume"), { lacksVolume: true }],
  [warn("volume"), {}],
  [warn("crash"), { cannotHandOverWal: true }],
  [warn("workers"), { usesLogin: true }],
  [error("address"), { hasLostAddress: true }],
  [warn("address"), {}],
  [
    { ...error("login", "replication", "connection"), peer: 2 },
    { closedPorts: [2], cannotReplicateFrom: [2] },
  ],
  [{ ...error("login", "replication"), peer: 3 }, { cannotReplicateFrom: [3] }],
  [warn("link"), { undialed: ["b"] }],
  [error("reclone"), { damagedSources: ["b"] }],
  [warn("reclone"), {}],
];
const findings = cases.map(([finding]) => finding);
const facts = factsOf(completeFindings(findings));

test("each finding of an older release stands for its facts and no others", () => {
  for (const [finding, expected] of cases)
    assert.deepEqual(factsOf(completeFindings([finding])), expected, finding.check);
});

test("the evidence gives the same facts as all findings, and does not grow with repetitions of a flag", () => {
  assert.deepEqual(factsOf(evidenceIn(completeFindings(findings))), facts);
  assert.equal(evidenceIn(Array.from({ length: 50 }, () => findingOf({ isSlow: true }, warn("speed")))).length, 1);
});

test("every fact survives the wire, and one of a newer release is ignored", () => {
  const sent = { kind: "gossip", gossip: { ...gossip(2), facts: { ...facts, isNewer: true } } };
  assert.deepEqual(parseAppMessage(JSON.parse(JSON.stringify(sent))), { kind: "gossip", gossip: gossip(2, { facts }) });
});

test("facts do not depend on the names and severities of findings, also in the reply to a check", () => {
  const renamed = findings.map((finding) => findingOf({}, finding));
  const stated = findingOf({ differs: true, closedPorts: [2] }, warn("lag"));
  assert.deepEqual(factsOf(findings), {});
  const received = completeFindings(parseFindings(JSON.parse(JSON.stringify([...renamed, stated]))));
  assert.deepEqual(factsOf(received), { differs: true, closedPorts: [2] });
});

test("a finding blocks the operations that its facts rule out", () => {
  for (const [finding, stated] of cases.filter(([{ check }]) => check !== "pooler")) {
    const { peer, blocks, ...shown } = finding;
    const derived = findingOf(stated, { ...shown, blocks: blocks.filter((operation) => operation === "restart") });
    assert.deepEqual([derived.blocks, derived.peer], [blocks, peer], finding.check);
  }
});

test("an older release reads the same facts from the monitors' findings as they state", () => {
  const watch = Object.assign(new DamageWatch(), { damage: { lsn: "0/100", refetches: 0, isInHistory: false } });
  const volume = { id: "7", path: "/cold", directory: null, holdsData: true, condition: "missing" } as const;
  const reported = [
    watch.finding ?? assert.fail("no finding"),
    slowVolumeFinding("pg_wal"),
    stalledWriteFinding("pg_wal", { cannotReplicate: true }),
    unresponsiveFinding(),
    lossFinding(volume, "b", true),
    lossFinding(volume, "b", false),
    ...differenceFindings([{ database: "d", table: "t" }], "b"),
    suspicionFinding({ cause: "pages", source: "a" }, { source: "a", selfName: "b" }),
    unchecked("it is unreachable"),
  ];
  for (const { facts: stated, ...shown } of reported)
    assert.deepEqual(factsOf(completeFindings([shown])), stated, shown.problem);
});

test("the facts of an older member are stale if it reports that its checks are suspended", () => {
  const reporting = (part: string) => {
    const readiness = { findings: [featureFailure(part, new Error("bug"))], hbaRevision: 0 };
    return completeGossip(gossip(2, { readiness, facts: { isSlow: true } })).facts;
  };
  assert.deepEqual(reporting("the readiness checks"), { isSlow: true, areStale: true });
  assert.deepEqual(reporting("backups"), { isSlow: true });
});

test("so are its facts in a view of 0.9.0, whose mismatches get their facts too", () => {
  const findings = [featureFailure("the readiness checks", new Error("bug"))];
  const members = [fakeMember(1, "a", { findings, facts: { isSlow: true }, mismatches: [warn("collation")] })];
  const [member] = completeView(primaryView({ members })).members;
  assert.deepEqual(member?.facts, { isSlow: true, areStale: true });
  assert.deepEqual(factsOf(member?.mismatches ?? []), { sortsDifferently: true });
});
