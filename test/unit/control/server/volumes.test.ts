import assert from "node:assert/strict";
import { test } from "node:test";
import { decideNode } from "../../../../src/control/failover/node.js";
import {
  isLost,
  judgeVolumes,
  type ServerFacts,
  type VolumeObservation,
  type VolumeRecord,
} from "../../../../src/control/server/volumes/condition.js";
import { spaceFindings } from "../../../../src/control/server/volumes/findings.js";
import { nodeInput, steadyCluster } from "../fixtures.js";
import { grantTo } from "../leader-fixtures.js";

const about = { id: "7", path: "/cold", isCreatable: false, space: null };
const bornAt = (bornMs: number, holdsData = true): VolumeObservation => ({
  ...about,
  directory: { inode: "2", bornMs },
  holdsData,
});
const original = bornAt(1000);
const onOverlay = (bornMs: number): VolumeObservation => ({ ...original, directory: { inode: null, bornMs } });
const unwritable: VolumeObservation = { ...about, directory: null, holdsData: false };
const writable = { ...unwritable, isCreatable: true };

const standby: ServerFacts = { isReplaying: true, stoppedUntilMs: null };
const primary: ServerFacts = { isReplaying: false, stoppedUntilMs: null };
const startedAt = (stoppedUntilMs: number): ServerFacts => ({ isReplaying: true, stoppedUntilMs });

type Step = VolumeObservation | readonly [VolumeObservation, ServerFacts];

function after(...steps: readonly Step[]): VolumeRecord {
  let records: VolumeRecord[] = [];
  for (const step of steps) {
    const [seen, server] = "id" in step ? [step, standby] : step;
    records = judgeVolumes(records, [seen], server);
  }
  return records[0] as VolumeRecord;
}

const cases: ReadonlyArray<readonly [what: string, condition: VolumeRecord["condition"], ...Step[]]> = [
  ["that has never been seen", "exposed", writable],
  ["whose mount point replay cannot write to", "missing", original, unwritable],
  ["that returns to such a mount point", "present", original, unwritable, original],
  ["that returns to a mount point that replay could write to", "stale", original, writable, original],
  ["whose mount point was writable for a while", "stale", original, writable, unwritable, original],
  ["that replay has created again between two checks", "replaced", original, bornAt(3000)],
  ["that replay has created again since the start", "replaced", original, [bornAt(3000), startedAt(2000)]],
  ["that replay created before a restart", "replaced", original, writable, [bornAt(3000), startedAt(4000)]],
  ["that is stale and is restarted", "stale", original, writable, original, [original, startedAt(4000)]],
  ["that an overlay file system has copied to its upper layer", "present", onOverlay(1000), onOverlay(3000)],
  ["that replay has created again on the overlay below its volume", "replaced", original, onOverlay(3000)],
  ["that returns to a primary", "present", original, [writable, primary], [original, primary]],
  ["that recovery ended without creating", "present", original, writable, [writable, primary], [original, primary]],
  ["that was copied while the server was down", "present", original, [bornAt(1500), startedAt(2000)]],
  ["that was copied while a primary lacked it", "present", original, [writable, primary], [bornAt(3000), primary]],
  ["whose new volume has an empty directory", "replaced", original, [bornAt(1500, false), startedAt(2000)]],
  ["whose mount point has the files of an earlier incident", "replaced", original, [bornAt(500), startedAt(2000)]],
  ["for temporary files that is created again", "present", bornAt(1000, false), writable, bornAt(3000, false)],
];
for (const [what, condition, ...steps] of cases) {
  test(`a tablespace ${what} is ${condition}`, () => assert.equal(after(...steps).condition, condition));
}

test("a missing tablespace is lost only if it held data", () => {
  assert.equal(isLost(after(original, writable)), true);
  assert.equal(isLost(after(bornAt(1000, false), writable)), false);
});

test("without birth times, the inode identifies the directory", () => {
  const inode = (number: string): VolumeObservation => ({ ...original, directory: { inode: number, bornMs: null } });
  assert.equal(after(inode("2"), inode("2")).condition, "present");
  assert.equal(after(inode("2"), inode("3")).condition, "replaced");
});

test("a dropped tablespace is forgotten", () => {
  assert.deepEqual(judgeVolumes([after(original, writable)], [], standby), []);
});

test("a volume is reported as full only if both its share and its amount of free space are low", () => {
  const count = (freeMb: number, totalMb: number) =>
    spaceFindings([{ ...original, space: { freeBytes: freeMb * 2 ** 20, totalBytes: totalMb * 2 ** 20 } }]).length;
  assert.deepEqual([count(4, 100), count(6, 100), count(1000, 10 ** 6), count(2000, 10 ** 6)], [1, 0, 1, 0]);
});

test("a chosen node that has lost a volume since does not leave recovery", () => {
  const cluster = steadyCluster();
  grantTo(cluster, 2, cluster.first);
  assert.equal(decideNode(nodeInput(cluster.state)).type, "promote");
  assert.equal(decideNode(nodeInput(cluster.state, { whyIncomplete: "tablespace 7 is missing" })).type, "none");
});

test("a standby with a stale tablespace is cloned again, not rewound", () => {
  const action = decideNode(nodeInput(steadyCluster().state, { whyReclone: "tablespace 7 is stale" }));
  assert.equal(action.type === "rejoin" && action.method, "rebuild");
});
