/** Stands in for a primary's standbys: each one is a member slot, which a test advances by hand. */
import { memberSlotName } from "../../../src/postgres/replication/slots.js";
import { type Message, type Server, until } from "./server.js";
import { eventually } from "./standby.js";

const slotOf = (id: number) => memberSlotName(id, { term: 1, index: 1 });
let lastId = 1_000_000;

export async function addStandby(server: Server, id: number): Promise<void> {
  await server.value(`SELECT pg_create_physical_replication_slot('${slotOf(id)}', true)`);
}

/** The standby confirms all WAL that has been flushed. */
export async function catchUp(server: Server, id: number): Promise<void> {
  await server.value(`SELECT pg_replication_slot_advance('${slotOf(id)}', pg_current_wal_flush_lsn())`);
}

/** Sends the agent's message, and returns the server's report on its streams. */
export async function nameSuccessors(
  server: Server,
  members: readonly number[],
  forConsumers: number,
  forPublishers = forConsumers,
): Promise<Message> {
  const id = ++lastId;
  await server.say({ type: "successors", id, members, forConsumers, forPublishers });
  return until("the report on the streams", () => server.messages("streams").find((message) => message.id === id));
}

export async function reopen(server: Server): Promise<void> {
  await server.renew("1.1", 600_000);
  await server.ask({ type: "open", token: "1.1" });
}

export function untilTrue(server: Server, condition: string): Promise<void> {
  return eventually(condition, async () => (await server.value(`SELECT ${condition}`)) === true, 60_000);
}

/** Waits until a process that matches the condition on pg_stat_activity waits for the standbys. */
export function untilHeld(server: Server, condition: string): Promise<void> {
  return untilTrue(server, `EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'Extension' AND ${condition})`);
}
