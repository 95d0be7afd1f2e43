// The Raft logs and snapshots of every release. test/stored/stories.mjs has their entries.
import "../../support/features.js";
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { controlMachine } from "../../../src/agent/consensus/state-machine.js";
import { decodeCommand } from "../../../src/control/consensus/codec.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Configuration, Entry, HardState } from "../../../src/raft/types.js";
import * as storage from "../../../src/storage/index.js";
import type { Meta, NodeState } from "../../../src/storage/types.js";
import { assertKeeps, releases, testSample } from "./samples.js";

interface Cluster {
  readonly meta: Meta;
  readonly nodeState: NodeState;
  readonly config: Configuration;
  readonly hardState: HardState;
  readonly snapshotIndex: number;
  /** What the release's decoder accepts. */
  readonly kinds: readonly string[];
  /** As in "promote.loss". */
  readonly optionalFields: readonly string[];
}

const cluster = { sample: "cluster", since: "0.1.0" };
const formerStandbyCluster = { sample: "formerStandbyCluster", since: "0.3.0" };

async function open(dir: string) {
  await storage.migrateNode({ stateDir: dir });
  const log = await storage.openRaftStorage(dir);
  await log.close();
  return log.initial;
}

const dataOf = (entries: readonly Entry[]) => entries.filter((entry) => entry.type === "data");
const parse = (data: Uint8Array) => JSON.parse(Buffer.from(data).toString());
const replay = (from: ControlState, entries: readonly Entry[]) =>
  dataOf(entries).reduce((state, entry) => controlMachine.apply(state, entry.data, entry).state, from);

/** By index, the snapshot that the release would have taken after that entry. */
function snapshotsOf(root: string): (index: number) => Buffer {
  const states = JSON.parse(readFileSync(join(root, "states.json"), "utf8"));
  return (index) => Buffer.from(states[index]);
}

/** The history's sentences are for people, and a release may reword those that it derives from an entry. */
const withoutWords = (state: ControlState) => ({
  ...state,
  history: state.history.map(({ text: _, ...rest }) => rest),
});

test("every release in the changelog has its samples", () => {
  const released = readFileSync("CHANGELOG.md", "utf8").match(/(?<=^## )[\d.]+(?![\d.]| \(unreleased)/gm) ?? [];
  // The commit that finishes a release cannot have samples that name it.
  const { version } = JSON.parse(readFileSync("package.json", "utf8"));
  const earlier = (versions: readonly string[]) => versions.filter((one) => one !== version).sort();
  assert.deepEqual(earlier(releases), earlier(released));
});

function has(value: unknown, [field, ...deeper]: readonly string[]): boolean {
  if (field === undefined) return value !== undefined;
  if (Array.isArray(value)) return value.some((item) => has(item, [field, ...deeper]));
  return typeof value === "object" && value !== null && has((value as Record<string, unknown>)[field], deeper);
}

testSample<Cluster>("the log has every kind of entry, and every optional field", cluster, async ({ root, given }) => {
  const commands = dataOf((await open(join(root, "whole"))).entries).map(({ data }) => parse(data));
  assert.deepEqual([...new Set(commands.map(({ type }) => type))].sort(), given.kinds.toSorted());
  const byKind = commands.map((command) => ({ [command.type]: command }));
  // The next test finds these in the other cluster's log.
  const elsewhere = ["bootstrap.upstream", "bootstrap.protocol"];
  const missing = given.optionalFields.filter((path) => !elsewhere.includes(path) && !has(byKind, path.split(".")));
  assert.deepEqual(missing, []);
});

testSample("a cluster begins with its upstream and its protocol", formerStandbyCluster, async ({ root, isSince }) => {
  const state = replay(controlMachine.empty, dataOf((await open(join(root, "whole"))).entries).slice(0, 1));
  assert.equal(state.standby?.upstream.slot, "west");
  assert.equal(state.protocol === 6, isSince("0.10.0"));
});

testSample("the entries of protocol 6 keep their effects", { ...cluster, since: "0.10.0" }, async ({ root }) => {
  let state = controlMachine.empty;
  const steps = dataOf((await open(join(root, "whole"))).entries).map((entry) => {
    const before = state;
    state = replay(state, [entry]);
    return { command: parse(entry.data), before, after: state };
  });
  const stepWith = (...path: string[]) =>
    steps.find(({ command }) => has({ [command.type]: command }, path)) ?? assert.fail(`no ${path.join(".")}`);
  const raise = stepWith("raiseProtocol");
  assert.deepEqual([raise.before.protocol, raise.after.protocol], [4, 6]);
  assert.equal(stepWith("handover", "why").after.handover?.isAutomatic, true);
  const promotion = stepWith("promote", "mayLoseCommits");
  assert.deepEqual(promotion.after.lossAcceptedAt, promotion.after.current);
  assertKeeps(stepWith("startOperation").after.operations, [{ plan: { keepsUnloggedRows: true } }]);
  assert.deepEqual(stepWith("cancelOperation").before.history.findLast(({ fact }) => fact)?.fact, {
    kind: "canceledByOperator",
  });
});

for (const which of [cluster, formerStandbyCluster]) {
  testSample<Cluster>(`${which.sample}: identity, pledges and vote are kept`, which, async ({ root, given }) => {
    for (const dir of [join(root, "whole"), join(root, "compacted")]) {
      const first = await open(dir);
      assert.deepEqual(first.hardState, given.hardState);
      assert.deepEqual(await open(dir), first, "the first opening has rewritten the log");
      assert.deepEqual(await storage.readMeta(dir), given.meta);
      assert.deepEqual(await storage.readNodeState(dir), given.nodeState);
      // The directory was unpacked here, so it is no longer the one that `meta` describes.
      await assert.rejects(storage.refuseCopy(dir), { code: "STORAGE_FOREIGN" });
    }
  });

  testSample<Cluster>(`${which.sample}: each entry has the effect that it had`, which, async ({ root, given }) => {
    const { entries } = await open(join(root, "whole"));
    assert.equal(entries.length, given.hardState.commit);
    assert.deepEqual(entries.slice(0, 2), [
      { term: 1, index: 1, type: "config", config: given.config },
      { term: 2, index: 2, type: "noop" },
    ]);
    const snapshotAfter = snapshotsOf(root);
    let state = controlMachine.empty;
    for (const entry of dataOf(entries)) {
      assertKeeps(decodeCommand(entry.data), parse(entry.data));
      state = replay(state, [entry]);
      const loaded = controlMachine.load(snapshotAfter(entry.index));
      assertKeeps(loaded, parse(snapshotAfter(entry.index)));
      assert.deepEqual(withoutWords(state), withoutWords(loaded));
    }
  });

  testSample<Cluster>(
    `${which.sample}: a snapshot and the rest of the log give the last state`,
    which,
    async ({ root, given }) => {
      const { snapshot, entries } = await open(join(root, "compacted"));
      const snapshotAfter = snapshotsOf(root);
      const data = new Uint8Array(snapshotAfter(given.snapshotIndex));
      assert.deepEqual(snapshot, { index: given.snapshotIndex, term: 2, config: given.config, data });
      const last = replay(controlMachine.load(snapshot.data), entries);
      assert.deepEqual(withoutWords(last), withoutWords(controlMachine.load(snapshotAfter(given.hardState.commit))));
      assert.deepEqual(controlMachine.load(controlMachine.save(last)), last);
    },
  );
}

for (const which of [cluster, formerStandbyCluster]) {
  const since = { ...which, since: "0.9.0" };
  testSample<Cluster>(`${which.sample}: entries and snapshots encode to the same bytes`, since, async ({ root }) => {
    const snapshotAfter = snapshotsOf(root);
    const textOf = (data: Uint8Array) => Buffer.from(data).toString();
    for (const { data, index } of dataOf((await open(join(root, "whole"))).entries)) {
      assert.equal(textOf(controlMachine.encode(decodeCommand(data))), textOf(data));
      assert.equal(
        textOf(controlMachine.save(controlMachine.load(snapshotAfter(index)))),
        textOf(snapshotAfter(index)),
      );
    }
  });
}

testSample<Cluster>(
  "the last state has the members, settings and facts of the story",
  cluster,
  async ({ root, isSince }) => {
    const { snapshot, entries } = await open(join(root, "compacted"));
    const state = replay(controlMachine.load(snapshot.data), entries);
    assert.deepEqual(
      state.members.map(({ id, address, kind }) => `${id} ${address} ${kind}`),
      [
        "1 a.example.com:7400 data",
        "2 b.example.com:7400 data",
        "3 moved.example.com:7400 data",
        "5 w.example.com:7400 witness",
      ],
    );
    assertKeeps(state, {
      leaseMs: 2000,
      phase: { kind: "steady" },
      lastGranted: { holder: 1 },
      durability: { mode: "quorum" },
    });
    assert.deepEqual(
      state.history.flatMap(({ fact }) => fact?.kind ?? []),
      [
        "drainTimeout",
        ...(isSince("0.3.0") ? ["keptWal"] : []),
        ...(isSince("0.4.0") ? ["canceledByOperator"] : []),
        ...(isSince("0.8.0") ? ["plannedSwap"] : []),
      ],
    );
    if (!isSince("0.3.0")) return;
    assertKeeps(state, {
      poolerKeys: ["ab".repeat(32)],
      joinTokens: [{ claims: [{ node: "b" }] }, { revoked: true }],
      config: { version: 2, document: { postgresql: { parameters: { work_mem: "8MB" } }, quorum: { strict: true } } },
    });
    if (!isSince("0.4.0")) return;
    assertKeeps(state, {
      serverMajor: 17,
      generation: { number: 3 },
      backups: { repository: { options: { "repo1-s3-key": "not-a-key" } }, lastFull: { label: "20260101-000000F" } },
      operations: ["canceled", "failed", "succeeded", "succeeded"].map((status) => ({ status })),
    });
  },
);

interface ForceQuorum extends Pick<Cluster, "meta" | "nodeState" | "hardState"> {
  readonly newMeta: Meta;
  readonly state: string;
}

testSample<ForceQuorum>(
  "an interrupted force-quorum is finished, and keeps the former state",
  { sample: "forceQuorum", since: "0.1.0" },
  async ({ root, given }) => {
    for (const dir of [join(root, "away"), join(root, "in")]) {
      assert.equal(await storage.finishRefounding(dir), true);
      const { snapshot, hardState } = await open(dir);
      assert.equal(Buffer.from(snapshot.data).toString(), given.state);
      assert.deepEqual(hardState, given.hardState);
      assert.deepEqual(await storage.readMeta(dir), given.newMeta);
      assert.deepEqual(await storage.readNodeState(dir), given.nodeState);
      const former = join(dir, storage.formerStateName);
      assert.deepEqual(await storage.readMeta(former), given.meta);
      assert.equal(replay(controlMachine.empty, (await open(former)).entries).clusterId, "orders");
    }
  },
);
