import assert from "node:assert/strict";
import { test } from "node:test";
import { ArchiveKeeper } from "../../../../src/agent/retention/archive-keeper.js";
import { LocalSlots } from "../../../../src/agent/retention/local-slots.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import type { ArchiveRecord } from "../../../../src/control/state/retention.js";
import type { Lsn } from "../../../../src/control/values/lsn.js";
import type { Token } from "../../../../src/control/values/token.js";
import type { ArchiveProgress, SlotAccess, SlotListing } from "../../../../src/postgres/retention/slot-access-types.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";
import { LogLines, nodeContext } from "../fakes.js";

const recorded: ArchiveRecord = { fromLsn: "0/100", fromTimeline: 2 };
const dayMs = 86_400_000;
/** The time that `Cluster` gives to every history entry. */
const noticedAtMs = 1;

/** Node b's keeper. Node a is the primary on timeline 2 and has recorded `archive`. */
class Node {
  readonly cluster = steadyCluster();
  readonly log = new LogLines();
  readonly submitted: CommandBody[] = [];
  /** The arguments of each call that marks or queues files. */
  readonly held: Array<[ArchiveRecord, number]> = [];
  readonly queued: Array<[ArchiveRecord | undefined, number]> = [];
  readonly keeper: ArchiveKeeper;
  listing: Partial<SlotListing> = { isArchiving: true, inRecovery: true, timeline: 2 };
  progress: ArchiveProgress = { record: recorded, warnings: [] };
  holdError: Error | null = null;
  /** Where pg_wal begins, if that is after the requested position. */
  walStart: Lsn | null = null;
  wallMs = noticedAtMs;
  lastBackupAtMs = 0;

  constructor(archive: ArchiveRecord | null = recorded) {
    this.cluster.apply({ type: "recordArchive", token: this.cluster.first, record: archive });
    const access: Partial<SlotAccess> = {
      holdArchive: (_position, record, ownTimeline) => {
        if (this.holdError !== null) throw this.holdError;
        this.held.push([record, ownTimeline]);
      },
      archive: async (_position, record, ownTimeline) => {
        this.queued.push([record, ownTimeline]);
        const { progress } = this;
        this.progress = { ...progress, warnings: [] };
        return progress;
      },
      walStart: async (_position, fromLsn) => this.walStart ?? fromLsn,
      lastBackupAtMs: async () => this.lastBackupAtMs,
    };
    const context = {
      ...nodeContext,
      selfId: 2,
      selfName: "b",
      log: this.log.logger,
      clock: { ...nodeContext.clock, now: () => 0, wallMs: () => this.wallMs },
      state: () => this.cluster.state,
      submit: async (command: CommandBody) => {
        this.submitted.push(command);
        return this.cluster.try(command);
      },
      store: { readFile: async () => null, writeFile: async () => undefined },
    };
    this.keeper = new ArchiveKeeper(new LocalSlots(context, access as SlotAccess));
  }

  /** Makes this node the open primary on timeline 3. */
  promote(): this {
    this.cluster.failover(2, this.cluster.first, 3, "0/200");
    this.listing = { ...this.listing, inRecovery: false, timeline: 3 };
    return this;
  }

  /** Chooses this node and lets it prepare for leaving recovery. */
  takeOver(): Promise<void> {
    this.cluster.begin();
    this.cluster.promote(2, this.cluster.first);
    return this.keeper.takeOver(this.listing as SlotListing);
  }

  round(floorLsn = "0/0", token = this.cluster.state.current as Token) {
    return this.keeper.round(this.listing as SlotListing, token, floorLsn);
  }

  get notices(): string[] {
    return this.submitted.flatMap((command) => (command.type === "notice" ? [command.text] : []));
  }
}

test("the chosen node marks inherited WAL as unarchived, up to the timeline that it will create", async () => {
  const node = new Node();
  await node.takeOver();
  assert.deepEqual(node.held, [[recorded, 3]]);
});

test("no WAL is marked if the chosen node does not archive, or if no position is recorded", async () => {
  const notArchiving = new Node();
  notArchiving.listing = { ...notArchiving.listing, isArchiving: false };
  for (const node of [notArchiving, new Node(null)]) {
    await node.takeOver();
    assert.deepEqual(node.held, []);
  }
});

test("a failure to mark WAL is logged and does not prevent the promotion", async () => {
  const node = new Node();
  node.holdError = new Error("disk full");
  await node.takeOver();
  assert.ok(node.log.has("could not mark WAL as unarchived before the promotion: disk full"));
});

test("a primary trusts its archive status only on the timelines since another node was last chosen", async () => {
  const open = (node: number, timeline: number) => (cluster: Cluster) =>
    cluster.failover(node, cluster.state.current, timeline, "0/200");
  const abandon = (node: number) => (cluster: Cluster) => {
    cluster.begin();
    cluster.promote(node, cluster.state.promotions.findLast(({ hasOpened }) => hasOpened)?.token ?? null);
  };
  const cases: Array<[string, Array<(cluster: Cluster) => unknown>, number]> = [
    ["it was re-elected", [open(2, 4), open(2, 5)], 4],
    ["its first promotion created no timeline", [abandon(2), open(2, 4), open(2, 5)], 4],
    ["another node was primary in between", [open(2, 3), open(3, 4), open(2, 5)], 5],
    ["another node was chosen in between", [open(2, 3), abandon(3), open(2, 5)], 5],
  ];
  for (const [what, steps, ownTimeline] of cases) {
    const node = new Node();
    for (const step of steps) step(node.cluster);
    node.listing = { ...node.listing, inRecovery: false, timeline: 5 };
    await node.round();
    assert.deepEqual(node.queued, [[recorded, ownTimeline]], what);
  }
});

test("a primary records its archive position only when it has changed", async () => {
  const cases: Array<[ArchiveRecord | null, ArchiveRecord, number]> = [
    [recorded, { ...recorded }, 0],
    [recorded, { ...recorded, fromLsn: "0/300" }, 1],
    [recorded, { ...recorded, fromTimeline: 3 }, 1],
    [null, recorded, 1],
  ];
  for (const [before, record, proposals] of cases) {
    const node = new Node(before).promote();
    node.progress = { record, warnings: [] };
    assert.deepEqual(await node.round(), []);
    assert.deepEqual([node.cluster.state.archive, node.submitted.length, node.log.lines], [record, proposals, []]);
  }
});

test("a primary that does not archive removes the position, so that no WAL is retained for it", async () => {
  const node = new Node().promote();
  node.listing = { ...node.listing, isArchiving: false };
  await node.round();
  await node.round();
  assert.deepEqual([node.cluster.state.archive, node.submitted.length, node.queued], [undefined, 1, []]);
});

test("a primary that has been replaced cannot advance the position, and logs that", async () => {
  const node = new Node().promote();
  const token = node.cluster.state.current as Token;
  node.cluster.begin();
  node.progress = { record: { ...recorded, fromLsn: "0/300" }, warnings: [] };
  await node.round("0/0", token);
  assert.deepEqual(node.cluster.state.archive, recorded);
  assert.ok(node.log.has("could not record archive progress"));
});

async function primaryWithGap(): Promise<Node> {
  const node = new Node().promote();
  node.progress = { record: recorded, warnings: ["skipped segment 7"] };
  await node.round();
  return node;
}

test("a file that was given up is recorded in the history and stays a finding", async () => {
  const node = await primaryWithGap();
  node.cluster.apply({ type: "notice", text: "Something else happened." });
  assert.deepEqual(
    (await node.round()).map(({ level, problem }) => [level, problem]),
    [["warning", "the archive may have a gap: Node b skipped segment 7"]],
  );
  assert.deepEqual(node.notices, ["Node b skipped segment 7; if the archive has a gap there, take a new base backup."]);
});

test("the warning about a gap ends with a later backup, after a day, or when archiving is turned off", async () => {
  const cases: Array<[Partial<Node>, number]> = [
    [{ lastBackupAtMs: noticedAtMs }, 1],
    [{ lastBackupAtMs: noticedAtMs + 1 }, 0],
    [{ wallMs: noticedAtMs + dayMs }, 1],
    [{ wallMs: noticedAtMs + dayMs + 1 }, 0],
    [{ listing: { isArchiving: false, inRecovery: false, timeline: 3 } }, 0],
  ];
  for (const [change, findings] of cases) {
    const node = Object.assign(await primaryWithGap(), change);
    assert.equal((await node.round()).length, findings, JSON.stringify(change));
  }
});

test("a standby that has the unarchived WAL, or needs none, neither archives nor reports anything", async () => {
  for (const node of [new Node(), new Node(null)]) {
    assert.deepEqual([await node.round(), await node.round("0/200")], [[], []]);
    assert.deepEqual([node.queued, node.submitted], [[], []]);
  }
});

test("a standby that lacks unarchived WAL warns, but has not given it up while it may fetch it", async () => {
  const node = new Node();
  node.walStart = "0/180";
  assert.deepEqual(
    (await node.round(recorded.fromLsn)).map(({ problem, fix }) => [problem, fix]),
    [
      [
        "it lacks WAL that the primary has not archived yet",
        "Repair archiving on the primary, or wait until this node has fetched the WAL.",
      ],
    ],
  );
  assert.deepEqual(node.notices, []);
});

test("a standby reports once for each episode that it has given up unarchived WAL", async () => {
  const node = new Node();
  const archiveUpTo = (fromLsn: Lsn) =>
    node.cluster.apply({ type: "recordArchive", token: node.cluster.first, record: { ...recorded, fromLsn } });
  node.walStart = "0/180";
  await node.round("0/180");
  assert.equal((await node.round("0/180"))[0]?.fix, "Repair archiving on the primary.");
  archiveUpTo("0/180");
  assert.deepEqual(await node.round("0/180"), []);
  node.walStart = "0/280";
  await node.round("0/280");
  assert.deepEqual(
    node.notices.map((text) => /^Node b gave up the WAL from (\S+)/.exec(text)?.[1]),
    ["0/100", "0/180"],
  );
});
