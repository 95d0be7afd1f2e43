/** What the agent relies on in `LocalServer`. It runs against the simulator's model and against PostgreSQL. */
import assert from "node:assert/strict";
import { compareLsn } from "../../../src/control/values/lsn.js";
import type { ServerObservation } from "../../../src/postgres/observation.js";
import { receiverConninfo } from "../../../src/postgres/replication/follow.js";
import { memberName, memberSlotName } from "../../../src/postgres/replication/slots.js";
import type { LocalServer } from "../../../src/postgres/types.js";

export const token = { term: 1, index: 5 };

export interface ContractServers {
  /** In recovery on timeline 1, without a marker, and holding a live lease. */
  readonly first: LocalServer;
  readonly firstDsn: string;
  readonly markerKey: string;
  /** Starts member 2, a standby that can follow the first server but has no upstream. */
  startSecond(): Promise<LocalServer>;
  killFirst(): Promise<void>;
  until(what: string, isMet: () => Promise<boolean>): Promise<void>;
}

async function assertSeen(server: LocalServer, expected: Partial<ServerObservation>): Promise<void> {
  const seen = await server.observe();
  assert.deepEqual(seen, { ...seen, ...expected });
}

/** Takes two servers through a promotion, synchronous replication and a failover. */
export async function checkContract({
  first,
  firstDsn,
  markerKey,
  startSecond,
  killFirst,
  until,
}: ContractServers): Promise<void> {
  const deadlineMs = 10_000;
  const pledge = { waitLsn: null, waitMs: 0, deadlineMs };
  const target = { token, dsn: firstDsn, applicationName: memberName(2), slotName: memberSlotName(2, token) };
  const list = { members: [2], acks: 1 };

  await assertSeen(first, { reachable: true, inRecovery: true, timeline: 1, markerToken: null, primaryConninfo: "" });
  const start = await first.pledge(pledge);
  const fork = await first.promote(deadlineMs, 1);
  assert.deepEqual(fork, { timeline: 2, forkLsn: start.lsn }, "the new timeline begins at the pledged position");
  assert.deepEqual(await first.promote(deadlineMs, 1), fork, "promotion is idempotent");
  assert.equal(first.leftTimelineAt(2, 1), fork.forkLsn);
  await assert.rejects(first.pledge(pledge), { code: "SERVER_STATE" });
  await assert.rejects(first.follow(target), { code: "SERVER_STATE" });

  const marker = { token, parent: null, node: "a", markerKey };
  await first.writeMarker(marker);
  await assert.rejects(first.writeMarker({ ...marker, token: { term: 1, index: 4 } }), { code: "MARKER_OUTDATED" });
  await assertSeen(first, { inRecovery: false, timeline: 2, markerToken: token, replayDone: false });

  await first.maintainSlots({ token, members: [{ id: 2, confirmedLsn: null }] });
  const second = await startSecond();
  await first.setSyncList(list, deadlineMs);
  await assertSeen(first, { synchronousStandbyNames: "ANY 1 (pg_replica_2)", requiredStandbys: 1 });
  const replicated = await first.writeRecord();
  assert.equal(await first.isFlushedBy(list, replicated), false);
  await second.follow(target);
  await until("the standby confirms the record", () => first.isFlushedBy(list, replicated));
  await assertSeen(second, {
    primaryConninfo: receiverConninfo(target),
    primarySlotName: target.slotName,
    replayDone: false,
  });

  const end = await second.pledge(pledge);
  assert.deepEqual([end.timeline, end.markerToken], [2, token]);
  assert.ok(compareLsn(end.lsn, replicated) >= 0, "a pledge replays everything that was confirmed");
  assert.equal(await first.isFlushedBy(list, await first.writeRecord()), false, "a pledged standby confirms nothing");
  await assertSeen(second, { replayLsn: end.lsn, receiver: null, primaryConninfo: "" });

  await killFirst();
  await assertSeen(first, { reachable: false, rejecting: false, markerToken: null });
  await assert.rejects(first.writeRecord(), { code: "SERVER_UNREACHABLE" });
  assert.deepEqual(
    await second.promote(deadlineMs, 2, 4),
    { timeline: 5, forkLsn: end.lsn },
    "timelines in use are skipped",
  );
}
