import assert from "node:assert/strict";
import { test } from "node:test";
import { LocalSlots } from "../../../../src/agent/retention/local-slots.js";
import { newMember } from "../../control/fixtures.js";
import { logicalSlot, Model, physicalSlot } from "./model.js";

function standby() {
  const node = new Model().b;
  return { node, local: new LocalSlots(node.options, node.access) };
}

test("a slot that is in the wanted state is written only if it was invalidated", async () => {
  for (const isInvalid of [false, true]) {
    const { node, local } = standby();
    node.put(logicalSlot("cdc", 90), { isInvalid });
    assert.equal(await local.write(await node.access.list(), logicalSlot("cdc", 90)), null);
    assert.equal(node.calls.includes("write cdc"), isInvalid);
  }
});

test("an existing slot advances although there is no room for another", async () => {
  const { node, local } = standby();
  node.listing = { capacity: 3 };
  node.put(logicalSlot("cdc", 90));
  const listing = await node.access.list();
  assert.equal(await local.write(listing, logicalSlot("cdc", 95)), null);
  assert.equal(await local.write(listing, logicalSlot("other", 95)), "max_replication_slots is too low");
  assert.deepEqual([node.userSlots, node.slots.get("cdc")?.catalogXmin], [["cdc"], 95]);
});

test("room is reserved for one slot for each other data node, whether or not that slot exists", async () => {
  const { node, local } = standby();
  node.model.cluster.add(newMember("w", { kind: "witness" }));
  node.put(physicalSlot("pg_replica_1_1_5", 90));
  node.listing = { capacity: 3 };
  assert.equal(await local.hasRoom(), true);
  node.listing = { capacity: 2 };
  assert.equal(await local.hasRoom(), false);
});

test("a guard that has nothing to retain is dropped once", async () => {
  const { node, local } = standby();
  for (const catalogXmin of [90, 0, 0]) await local.guardCatalog(await node.access.list(), catalogXmin);
  assert.deepEqual(
    node.calls.filter((call) => call !== "list"),
    ["write pg_replica_catalog", "drop pg_replica_catalog"],
  );
});

test("dropping failover slots spares other slots and those in use", async () => {
  const { node, local } = standby();
  node.put(logicalSlot("copy", 90));
  node.put(logicalSlot("busy", 90), { isNative: true, isActive: true });
  node.put(logicalSlot("idle", 90), { isNative: true });
  await local.dropNative(await node.access.list());
  assert.deepEqual(node.userSlots, ["copy", "busy"]);
});

test("the origins of slots are written until that succeeds, and survive a restart", async (t) => {
  const { node, local } = standby();
  const origins = new Map([
    ["cdc", "copy"],
    ["barman", "original"],
  ] as const);
  const writeFile = t.mock.method(node.options.store, "writeFile");
  writeFile.mock.mockImplementationOnce(() => Promise.reject(new Error("No space left")));
  await local.saveOrigins(origins);
  assert.deepEqual(await local.origins(), origins);
  for (const _round of [2, 3]) await local.saveOrigins(origins);
  assert.equal(writeFile.mock.callCount(), 2);
  assert.deepEqual(await new LocalSlots(node.options, node.access).origins(), origins);
});
