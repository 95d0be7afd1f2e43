import assert from "node:assert/strict";
import { test } from "node:test";
import { checkResources, type ResourceUse } from "../../../src/postgres/checks/resources.js";

const memberSlots = ["pg_replica_2_1_3", "pg_replica_3_1_3"];
const defaults: ResourceUse = {
  inRecovery: true,
  maxWorkers: 8,
  maxSlots: 10,
  maxSenders: 10,
  parallelWorkers: 0,
  otherWorkers: 1,
  subscriptionWorkers: 0,
  disabledSubscriptions: [],
  slots: memberSlots,
  slotlessSenders: 0,
};
const userSlots = (count: number) => Array.from({ length: count }, (_, index) => `cdc${index}`);

/** Each finding as its level, what it blocks, and the setting that it asks for. */
function check(use: Partial<ResourceUse>, carriedSlots: readonly string[] = []): string[] {
  return checkResources({ ...defaults, ...use }, { otherNodes: 2, carriedSlots }).map(
    ({ level, blocks, fix }) => `${level} [${blocks}] ${/\w+=\d+/.exec(fix)?.[0]}`,
  );
}

test("PostgreSQL's defaults suffice for three nodes with five slots and three subscriptions", () => {
  assert.deepEqual(check({}), []);
  assert.deepEqual(check({ subscriptionWorkers: 4, slots: [...memberSlots, ...userSlots(5)] }, userSlots(5)), []);
});

test("workers are short if pg_replica's take the place of configured parallel workers or of subscriptions", () => {
  assert.deepEqual(check({ maxWorkers: 16, parallelWorkers: 16 }), ["warning [] max_worker_processes=19"]);
  assert.deepEqual(check({ maxWorkers: 19, parallelWorkers: 16 }), []);
  assert.deepEqual(check({ otherWorkers: 3, subscriptionWorkers: 3 }), ["warning [] max_worker_processes=9"]);
});

test("a standby needs room for the primary's slots, even if it has no copy of them", () => {
  assert.deepEqual(check({}, userSlots(6)), ["warning [] max_replication_slots=11"]);
});

test("a standby without a slot for each other node cannot be promoted", () => {
  const full = { maxSlots: 1, slots: memberSlots.slice(1) };
  assert.deepEqual(check(full), ["error [promotion] max_replication_slots=3"]);
  assert.deepEqual(check({ ...full, inRecovery: false }), ["error [] max_replication_slots=3"]);
  assert.deepEqual(check({ slots: [] }), [], "a new node has not created them yet");
});

test("WAL senders must cover the other nodes, a clone and every consumer", () => {
  assert.deepEqual(check({ maxSenders: 6, slotlessSenders: 1 }, userSlots(1)), []);
  assert.deepEqual(check({ maxSenders: 6, slotlessSenders: 2 }, userSlots(1)), ["warning [] max_wal_senders=7"]);
});
