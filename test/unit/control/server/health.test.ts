import assert from "node:assert/strict";
import { test } from "node:test";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { fillBytesPerSecond, mustReleaseWal, reserveOf } from "../../../../src/control/retention/wal-space.js";
import { damagedWalFindings, whyDiskHasFailed } from "../../../../src/control/server/damaged-wal.js";
import { decideHealth, type HealthInput, successorsOf } from "../../../../src/control/server/health.js";
import { type Durability, noDurability } from "../../../../src/control/state/durability.js";
import { factsOf } from "../../../../src/control/values/findings.js";
import { gossip, steadyCluster } from "../fixtures.js";
import { heard as heardFrom, now, retag } from "../leader-fixtures.js";

const megabyte = 1024 * 1024;
const leaseMs = 3000;
const b = { id: 2, name: "b", walRoomBytes: 1000 * megabyte, replayLsn: "0/100", needsConsent: false };
const never = Number.POSITIVE_INFINITY;
const fit: HealthInput = {
  leaseMs,
  paused: false,
  unresponsiveTimeoutMs: 15_000,
  isCommitFailing: false,
  whyNoReplacement: () => null,
  commitWaitingMs: null,
  connectionWaitingMs: null,
  checkpoint: { unchangedMs: 500_000, advancedAgoMs: never, timeoutMs: 300_000 },
  unreadableMs: null,
  wal: { freeBytes: 1000 * megabyte, reserveBytes: 64 * megabyte, fillBytesPerSecond: 0 },
  successors: () => [b],
};
const kind = (change: Partial<HealthInput>) => decideHealth({ ...fit, ...change }).kind;
const why = (change: Partial<HealthInput>) => {
  const health = decideHealth({ ...fit, ...change });
  return health.kind === "fit" ? "" : health.why;
};

test("a server is healthy if it responds or has not been probed yet", () => {
  assert.equal(kind({}), "fit");
  assert.equal(kind({ checkpoint: null, wal: null, successors: () => [] }), "fit");
});

test("an unanswered probe costs the lease only after the unresponsive timeout", () => {
  for (const waiting of ["commitWaitingMs", "connectionWaitingMs"] as const) {
    assert.deepEqual(
      [750, 751, 15_000, 15_001].map((ms) => kind({ [waiting]: ms })),
      ["fit", "slow", "slow", "hung"],
    );
    assert.equal(kind({ [waiting]: 501, unresponsiveTimeoutMs: 500 }), "hung");
  }
  assert.equal(
    why({ commitWaitingMs: 800, connectionWaitingMs: 15_001 }),
    "no new connection was answered within 15000 ms",
  );
});

test("errors do not wait for the unresponsive timeout", () => {
  assert.equal(kind({ commitWaitingMs: leaseMs, isCommitFailing: true }), "hung");
  assert.equal(kind({ unreadableMs: 0 }), "fit", "a single failed read is tolerated");
  assert.equal(kind({ unreadableMs: 1000 }), "hung");
});

test("a primary that cannot be replaced keeps its lease and reports why", () => {
  const checkpoint = { unchangedMs: 1_000_000, advancedAgoMs: never, timeoutMs: 300_000 };
  for (const symptom of [
    { commitWaitingMs: 100_000 },
    { connectionWaitingMs: 100_000 },
    { unreadableMs: 1000 },
    { checkpoint },
  ]) {
    const input = { ...symptom, whyNoReplacement: () => "automatic failover is paused" };
    assert.equal(kind(input), "slow");
    assert.match(why(input), /, and automatic failover is paused$/);
  }
});

test("a checkpoint is overdue after three intervals: an ordinary one may be two intervals old", () => {
  assert.equal(kind({ checkpoint: { unchangedMs: 900_000, advancedAgoMs: never, timeoutMs: 300_000 } }), "fit");
  assert.equal(kind({ checkpoint: { unchangedMs: 900_001, advancedAgoMs: never, timeoutMs: 300_000 } }), "hung");
  assert.match(
    why({ checkpoint: { unchangedMs: 900_001, advancedAgoMs: never, timeoutMs: 300_000 } }),
    /no checkpoint .* within 900 s/,
  );
});

test("a WAL volume below its reserve makes the primary switch over to the standby with the most room", () => {
  const wal = { freeBytes: 63 * megabyte, reserveBytes: 64 * megabyte, fillBytesPerSecond: 0 };
  const c = { ...b, id: 3, name: "c", walRoomBytes: 2000 * megabyte };
  const health = decideHealth({ ...fit, wal, successors: () => [b, c] });
  assert.deepEqual(health, { kind: "leave", why: "the WAL volume has 63 MB left, c has more", target: 3 });
  assert.equal(kind({ wal: { ...wal, freeBytes: 64 * megabyte } }), "fit");
});

test("the reserve grows with the WAL rate, so that a switchover starts with 10 seconds of space left", () => {
  const wal = { freeBytes: 999 * megabyte, reserveBytes: 64 * megabyte, fillBytesPerSecond: 100 * megabyte };
  assert.equal(kind({ wal }), "leave");
  assert.equal(kind({ wal: { ...wal, freeBytes: 1000 * megabyte } }), "fit");
});

test("low space causes no switchover to an equally full node, while paused, or with a reserve of 0", () => {
  const wal = { freeBytes: 10 * megabyte, reserveBytes: 64 * megabyte, fillBytesPerSecond: 0 };
  for (const walRoomBytes of [null, -1, 64 * megabyte - 1]) {
    assert.equal(kind({ wal, successors: () => [{ ...b, walRoomBytes }] }), "warning");
  }
  assert.match(why({ wal, successors: () => [] }), /10 MB left, and no standby has more room/);
  assert.match(why({ wal, paused: true }), /paused/);
  assert.equal(kind({ wal: { ...wal, reserveBytes: 0 } }), "fit");
  assert.deepEqual([reserveOf(0, 64), reserveOf(64, 16), reserveOf(64, 1024)], [0, 64, 1024]);
});

test("low space causes no switchover that would lose a slot or unarchived WAL", () => {
  const cluster = steadyCluster();
  const wal = { freeBytes: 10 * megabyte, reserveBytes: 64 * megabyte, fillBytesPerSecond: 0 };
  const roomy = { state: "streaming", token: cluster.first, walRoomBytes: 900 * megabyte } as const;
  const reason = (reported: Parameters<typeof heardFrom>[0]) =>
    why({ wal, successors: () => successorsOf(cluster.state, 1, heardFrom(reported), now) });
  const refusal = /free space, or accept that loss with "pg_replica failover --candidate b"$/;
  const foreignSlots = [{ name: "cdc", kind: "logical", isIdle: true }] as const;
  assert.match(reason({ 2: { ...roomy, lacksRetainedWal: true } }), refusal);
  assert.match(reason({ 2: { ...roomy, facts: { losesSlots: true } } }), refusal);
  assert.match(reason({ 1: { foreignSlots }, 2: roomy }), refusal);
  assert.match(reason({ 1: { foreignSlots }, 2: { ...roomy, foreignSlots } }), /b has more$/);
  assert.match(reason({ 2: { ...roomy, lacksRetainedWal: true }, 3: roomy }), /c has more$/);
});

test("low space causes no switchover to a node with another collation version", () => {
  const cluster = steadyCluster();
  const reported = (version: string, walRoomBytes: number) =>
    ({ state: "streaming", token: cluster.first, collations: { libc: version }, walRoomBytes }) as const;
  const wal = { freeBytes: 10 * megabyte, reserveBytes: 64 * megabyte, fillBytesPerSecond: 0 };
  const reason = (third: string) => {
    const all = heardFrom({
      1: reported("2.36", 0),
      2: reported("2.41", 900 * megabyte),
      3: reported(third, 500 * megabyte),
    });
    return why({ wal, successors: () => successorsOf(cluster.state, 1, all, now) });
  };
  assert.match(reason("2.36"), /c has more$/);
  assert.match(reason("2.41"), /a switchover to b needs an operator's consent$/);
});

test("WAL retained for absent members is released at twice the switchover threshold", () => {
  const space = { freeBytes: 130, reserveBytes: 64, fillBytesPerSecond: 0 };
  assert.equal(mustReleaseWal(space), false);
  assert.equal(mustReleaseWal({ ...space, freeBytes: 127 }), true);
  assert.equal(mustReleaseWal({ ...space, fillBytesPerSecond: 7 }), true, "ten seconds of WAL");
  assert.equal(mustReleaseWal({ ...space, freeBytes: 0, reserveBytes: 0 }), false, "free space is not checked");
});

test("a hang takes precedence, because a hung server cannot switch over", () => {
  const wal = { freeBytes: 0, reserveBytes: 64 * megabyte, fillBytesPerSecond: 0 };
  assert.equal(kind({ wal, commitWaitingMs: 15_001 }), "hung");
});

test("only WAL that needs new space counts as filling the volume", () => {
  const at = (atMs: number, free: number, writeLsn: string | null) => ({ atMs, freeBytes: free * megabyte, writeLsn });
  assert.equal(fillBytesPerSecond([]), 0);
  assert.equal(fillBytesPerSecond([at(0, 100, "0/0")]), 0);
  assert.equal(fillBytesPerSecond([at(0, 100, "0/0"), at(2000, 80, "0/2000000")]), 10 * megabyte);
  assert.equal(fillBytesPerSecond([at(0, 100, "0/0"), at(2000, 100, "0/2000000")]), 0, "recycled files");
  assert.equal(fillBytesPerSecond([at(0, 100, "0/0"), at(2000, 20, "0/0")]), 0, "somebody else's files");
  assert.equal(fillBytesPerSecond([at(0, 100, null), at(2000, 20, "0/0")]), 0, "a standby");
});

test("a successor must be electable, seen within a lease and streaming, and have the current marker", () => {
  const cluster = steadyCluster(["a", "b", "c"]);
  const streaming = { state: "streaming", token: cluster.first, walRoomBytes: 7, replayLsn: "0/300" } as const;
  const names = (change: Partial<Gossip>, receivedAtMs = 0) => {
    const heard = new Map([[2, { receivedAtMs, gossip: gossip(2, { ...streaming, ...change }) }]]);
    return successorsOf(cluster.state, 1, heard, 1000).map(({ name }) => name);
  };
  assert.deepEqual(names({}), ["b"]);
  assert.deepEqual(names({}, -1), []);
  assert.deepEqual(names({ state: "in recovery" }), []);
  assert.deepEqual(names({ token: null }), []);
  const own = new Map([[1, { receivedAtMs: 0, gossip: gossip(1, streaming) }]]);
  assert.deepEqual(successorsOf(cluster.state, 1, own, 0), []);
});

test("an overdue checkpoint is only a warning until it has made no progress for checkpoint_timeout", () => {
  const input = (advancedAgoMs: number) => ({
    checkpoint: { unchangedMs: 9_000_000, advancedAgoMs, timeoutMs: 300_000 },
  });
  assert.deepEqual(
    [0, 300_000, 300_001].map((ms) => kind(input(ms))),
    ["warning", "warning", "hung"],
  );
  assert.match(why(input(0)), /within 900 s.*the checkpointer advances/);
  assert.match(why(input(300_001)), /makes no progress/);
  const wal = { freeBytes: megabyte, reserveBytes: 64 * megabyte, fillBytesPerSecond: 0 };
  assert.equal(kind({ ...input(0), wal }), "leave", "the warning does not hide a full volume");
});

test("a forced checkpoint gets the whole unresponsive timeout", () => {
  const after = (unchangedMs: number) =>
    kind({ checkpoint: { unchangedMs, advancedAgoMs: never, timeoutMs: 30_000 }, unresponsiveTimeoutMs: 60_000 });
  assert.deepEqual([90_001, 120_000, 120_001].map(after), ["slow", "slow", "hung"]);
});

test("a reserve of 0 disables the space checks, however fast the volume fills", () => {
  const wal = { freeBytes: megabyte, reserveBytes: 0, fillBytesPerSecond: 100 * megabyte };
  assert.equal(kind({ wal }), "fit");
  assert.equal(mustReleaseWal(wal), false);
});

test("a primary without space or inodes switches over to the standby with the most space, in any order of members", () => {
  const wal = { freeBytes: 0, reserveBytes: 64 * megabyte, fillBytesPerSecond: 0 };
  const c = { ...b, id: 3, name: "c", walRoomBytes: 500 * megabyte };
  assert.equal(why({ wal, successors: () => [b, c] }), "the WAL volume has no space or no inodes left, b has more");
});

test("the volume does not count as filling once the server has stopped writing WAL", () => {
  const primary = { atMs: 0, freeBytes: 100 * megabyte, writeLsn: "0/0" };
  assert.equal(fillBytesPerSecond([primary, { atMs: 2000, freeBytes: 0, writeLsn: null }]), 0);
});

test("a standby that is tagged nofailover is not a successor", () => {
  const cluster = steadyCluster();
  retag(cluster, 2, { nofailover: true });
  const streaming = heardFrom({ 2: { token: cluster.first }, 3: { token: cluster.first } });
  const names = successorsOf(cluster.state, 1, streaming, now).map(({ name }) => name);
  assert.deepEqual(names, ["c"]);
});

test("a primary that lacks a volume gives up its lease only if a standby that has it can take over", () => {
  const lostVolume = { why: "tablespace 7 is missing", successors: [2] };
  assert.deepEqual(decideHealth({ ...fit, lostVolume }), { kind: "hung", why: lostVolume.why });
  assert.equal(kind({ lostVolume, whyNoReplacement: () => "too few synchronous standbys are available" }), "slow");
  assert.equal(kind({ lostVolume, paused: true }), "fit");
  assert.equal(kind({ lostVolume, successors: () => [{ ...b, id: 3 }] }), "fit");
});

test("damaged WAL costs the lease once the standbys have tested their storage, and is no symptom without a replacement", () => {
  const failedDisk = { why: "its WAL is damaged", mayBeReplaced: true };
  assert.equal(kind({ failedDisk }), "hung");
  assert.equal(kind({ failedDisk, whyNoReplacement: () => "no standby has confirmed" }), "slow");
  assert.equal(kind({ failedDisk: { ...failedDisk, mayBeReplaced: false } }), "fit");
});

const inForce = { token: { term: 1, index: 1 }, lsn: "0/10" };
const quorum: Durability = { ...noDurability, mode: "quorum", members: [1, 2, 3], acks: 1, inForce };
const blocked = (member: number | null, isRecent: boolean) => ({ member, isRecent, slotName: "s", lsn: "0/100" });
const fails = (durability: Durability, ...streams: Array<ReturnType<typeof blocked>>) =>
  whyDiskHasFailed({ durability }, 1, streams) !== null;

test("recent damage that blocks a member calls for a failover, but only under the quorum guarantee", () => {
  assert.equal(fails(quorum), false);
  assert.equal(fails(quorum, blocked(2, true)), true);
  assert.equal(fails(quorum, blocked(null, true)), false, "an outside consumer");
  assert.equal(fails(noDurability, blocked(2, true)), false, "asynchronous mode");
  assert.equal(fails({ ...quorum, inForce: null }, blocked(2, true)), false, "not yet in force");
  assert.equal(fails({ ...quorum, members: [1], acks: 0 }, blocked(2, true)), false, "commits on the primary alone");
});

test("old damage calls for a failover only if too few standbys remain to confirm a commit", () => {
  assert.equal(fails(quorum, blocked(2, false)), false);
  assert.equal(fails(quorum, blocked(2, false), blocked(4, false)), false);
  assert.equal(fails(quorum, blocked(2, false), blocked(3, false)), true);
});

test("only a primary tells members that it cannot serve them", () => {
  const streams = [blocked(2, true), blocked(null, true)];
  const findings = damagedWalFindings(steadyCluster().state, streams, true);
  assert.deepEqual(
    findings.map(({ problem }) => problem),
    ["its WAL after 0/100 is damaged, and cannot be sent to b, the consumer of slot s"],
  );
  assert.deepEqual(factsOf(findings), { cannotSendTo: [2] });
  assert.deepEqual(factsOf(damagedWalFindings(steadyCluster().state, streams, false)), {});
});
