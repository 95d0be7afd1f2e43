/** Stands in for a primary's standbys: each one is a member slot, which a test advances by hand. */
import type { KnownSwitch } from "../../../src/control/failover/lineage/switches.js";
import { memberSlotName } from "../../../src/postgres/replication/slots.js";
import { type FakeAgentServer, type Message, waitForMessage } from "./server.js";

const slotOf = (id: number) => memberSlotName(id, { term: 1, index: 1 });
let lastId = 1_000_000;

export async function addStandby(server: FakeAgentServer, id: number): Promise<void> {
  await server.value(`SELECT pg_create_physical_replication_slot('${slotOf(id)}', true)`);
}

/** The standby confirms all WAL that has been flushed. */
export async function catchUp(server: FakeAgentServer, id: number): Promise<void> {
  await server.value(`SELECT pg_replication_slot_advance('${slotOf(id)}', pg_current_wal_flush_lsn())`);
}

/** Sends the agent's message, and returns the server's report on its streams. */
export async function nameSuccessors(
  server: FakeAgentServer,
  members: readonly number[],
  forConsumers: number,
  forPublishers = forConsumers,
): Promise<Message> {
  const id = ++lastId;
  await server.say({ type: "successors", id, members, forConsumers, forPublishers });
  return waitForMessage("the report on the streams", () =>
    server.messages("streams").find((message) => message.id === id),
  );
}

/** Tells the server where the former primaries' WAL ended, and names no standbys. */
export async function listSwitches(server: FakeAgentServer, switches: readonly KnownSwitch[]): Promise<void> {
  const id = ++lastId;
  await server.say({ type: "successors", id, members: [], forConsumers: 0, forPublishers: 0, switches });
  await server.message("streams", (message) => message.id === id);
}

export async function reopen(server: FakeAgentServer): Promise<void> {
  await server.renew("1.1", 600_000);
  await server.ask({ type: "open", token: "1.1" });
}

/** Waits until a process that matches the condition on pg_stat_activity waits for the standbys. */
export function waitForHold(server: FakeAgentServer, condition: string): Promise<void> {
  return server.waitForTrue(`EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'Extension' AND ${condition})`);
}
