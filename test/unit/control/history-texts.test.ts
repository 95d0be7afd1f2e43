// The literal texts are those that released agents write and read.
import assert from "node:assert/strict";
import { test } from "node:test";
import { recordArchiveGap } from "../../../src/agent/server/history-notes.js";
import { decodeCommand, decodeState, encodeCommand, encodeState } from "../../../src/control/consensus/codec.js";
import { completeView } from "../../../src/control/diagnosis/older-releases.js";
import type { ControlState, HistoryFact } from "../../../src/control/state/control-state.js";
import type { CommandBody } from "../../../src/control/state/entries.js";
import * as texts from "../../../src/control/state/history-texts.js";
import { unable } from "../../../src/control/values/unable.js";
import { primaryView } from "../http/fake-view.js";
import { type Cluster, steadyCluster } from "./fixtures.js";
import { current, standbyCluster } from "./standby-cluster/builders.js";

type Body = Extract<CommandBody, { type: "notice" | "cancelHandover" | "promoteCluster" }>;

const advice = "; if the archive has a gap there, take a new base backup";
const damage =
  "keeps receiving damaged WAL after 1/A0 and needs a re-clone, so the archived copy of that WAL may be damaged too";
const kept: HistoryFact = { kind: "keptWal", node: "b.1", fromLsn: "0/100" };

const entries: ReadonlyArray<[Body["type"], string, HistoryFact | undefined]> = [
  [
    "cancelHandover",
    "It was canceled: the drain timed out after 1.5 s waiting for pooler p.",
    { kind: "drainTimeout" },
  ],
  ["cancelHandover", "The switchover was canceled by an operator.", { kind: "canceledByOperator" }],
  ["cancelHandover", "It was canceled: pg_replica.pre_switchover timed out.", undefined],
  ["promoteCluster", "Promoted: any commits that the upstream made after 0/100 are lost.", { kind: "upstreamLoss" }],
  ["promoteCluster", "Node b is promoted because cluster east has handed over at 0/100.", undefined],
  [
    "notice",
    'The restart of node "b" was canceled at noon: the drain timed out.',
    { kind: "canceledRestart", node: "b" },
  ],
  ["notice", 'Node b.1 keeps its WAL past 0/100 in "/w".', kept],
  ["notice", 'Node b.1 keeps part of its WAL past 0/100 in "/w".', kept],
  ["notice", "Node b.1 could not keep its WAL past 0/100 because of this error: full.", kept],
  [
    "notice",
    `Node b lacks the WAL after 0/100${advice}.`,
    { kind: "archiveGap", problem: "Node b lacks the WAL after 0/100" },
  ],
  ["notice", `Node b ${damage}${advice}.`, { kind: "archiveGap", problem: `Node b ${damage}`, damagedAfter: "1/A0" }],
  ["notice", "Node b loses its delay after 0/100.", undefined],
];

/** Returns the state after such an entry has passed through the log. */
function after(type: Body["type"], text: string, fact?: HistoryFact): ControlState {
  const cluster: Cluster = type === "promoteCluster" ? standbyCluster() : steadyCluster();
  const from = current(cluster);
  if (type === "cancelHandover") cluster.apply({ type: "handover", from, target: null });
  const promotion = { from, node: 1, marker: null, timeline: 4, lsn: "0/100", planned: false };
  const fields = { notice: {}, cancelHandover: { from }, promoteCluster: promotion }[type];
  const body = { type, text, ...fields, ...(fact && { fact }) } as Body;
  cluster.apply(decodeCommand(encodeCommand({ ...body, atMs: 1, by: "a" })));
  return cluster.state;
}

test("the sentences that have a fact", () => {
  assert.equal(texts.describeDrainTimeout(1500, "pooler p"), "the drain timed out after 1.5 s waiting for pooler p");
  assert.equal(texts.describeCanceledRestart("b", "noon", "why"), 'The restart of node "b" was canceled at noon: why.');
  assert.equal(
    texts.describeUpstreamLoss("0/100", 8),
    "any commits that the upstream made after 0/100 are lost (at least 8 bytes of WAL)",
  );
  assert.deepEqual(
    [{ path: "/w", isComplete: true }, { path: "/w", isComplete: false }, unable("full")].map((one) =>
      texts.describeKeptWal("0/100", one),
    ),
    [
      'keeps its WAL past 0/100 in "/w"',
      'keeps part of its WAL past 0/100 in "/w"',
      "could not keep its WAL past 0/100 because of this error: full",
    ],
  );
  assert.equal(texts.describeArchiveGap(texts.describeDamagedWal("1/A0")), damage + advice);
});

test("an older entry has the same fact in a log, a snapshot and a view, and the snapshot keeps its old format", () => {
  for (const [type, text, fact] of entries) {
    const state = after(type, text);
    assert.deepEqual(state.history.at(-1)?.fact, fact, text);
    const snapshot = encodeState(state);
    const stored: ControlState = JSON.parse(new TextDecoder().decode(snapshot));
    assert(stored.history.every((entry) => !("fact" in entry)) && stored.origin?.from === undefined, text);
    assert.deepEqual(decodeState(snapshot), state);
    assert.deepEqual(completeView(primaryView({ history: stored.history })).history, state.history);
  }
});

test("an entry with a fact needs protocol 5, and keeps its fact whatever its words", () => {
  for (const [type, , fact] of entries.filter(([, , one]) => one !== undefined && one.kind !== "canceledByOperator")) {
    const state = after(type, "Other words.", fact);
    assert.deepEqual([state.protocol, state.history.at(-1)?.fact], [5, fact]);
    assert.deepEqual(decodeState(encodeState(state)), state);
  }
});

test("a gap in the archive has the same fact whether or not every member can decode it", async () => {
  const sent: CommandBody[] = [];
  const submit = async (body: CommandBody) => {
    sent.push(body);
    return { ok: true } as const;
  };
  const context = { selfName: "b", log: { warning: () => undefined } as never, submit };
  await recordArchiveGap(context, "lacks the WAL after 0/100");
  await recordArchiveGap(context, texts.describeDamagedWal("1/A0"), "1/A0");
  for (const { text, fact } of sent as Body[])
    assert.deepEqual(after("notice", text).history.at(-1)?.fact, fact ?? null);
});

test("an operator's cancellation has its fact in every protocol, but a snapshot of protocol 5 does not store that", () => {
  const state = { ...after("cancelHandover", texts.canceledByOperator), protocol: 5 };
  const snapshot = encodeState(state);
  assert.doesNotMatch(new TextDecoder().decode(snapshot), /canceledByOperator/);
  assert.deepEqual(decodeState(snapshot).history.at(-1)?.fact, { kind: "canceledByOperator" });
});
