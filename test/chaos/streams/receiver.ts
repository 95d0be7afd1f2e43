// The receiving end of a logical stream, and how it is brought level with its source.

import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names } from "../../support/checks.js";
import { demandsResynchronization } from "./compare.js";
import type { Ask, Table } from "./tables.js";

export interface Receiver {
  /** Also the name of its slot. */
  readonly name: string;
  readonly source: Ask;
  readonly table: Table;
  readonly mayRepeat: boolean;
  /** Discards what was received, and starts from a new slot and a copy of the table. */
  synchronize(): Promise<void>;
  has(id: number): Promise<boolean>;
  received(): Promise<number[]>;
  /** Returns the errors reported since the last call. */
  newErrors(): Promise<string[]>;
}

const pollMs = 500;
/** A new primary may reject a consumer briefly. */
const refusalsToGiveUp = 3;
let markers = 0;

/** Writes a marker to the source until it arrives. @returns null if it did; otherwise the last error, or "" */
export async function catchUp(receiver: Receiver, deadlineMs: number): Promise<string | null> {
  const marker = -++markers;
  await receiver.newErrors();
  const errors: string[] = [];
  let hasArrived = false;
  const isSettled = async () => {
    await receiver.source(`INSERT INTO ${receiver.table} VALUES (${marker})`);
    hasArrived = await receiver.has(marker);
    errors.push(...(await receiver.newErrors()));
    return hasArrived || errors.filter(demandsResynchronization).length >= refusalsToGiveUp;
  };
  // The caller judges a marker that did not arrive.
  await waitFor(`a marker to reach ${receiver.name}`, isSettled, deadlineMs, pollMs).catch(() => {});
  return hasArrived ? null : (errors.at(-1) ?? "");
}

/** Drops the slot if it exists, and waits for its copies to go, so that `waitForCopies` cannot mistake them for new ones. */
export async function dropSlot(cluster: DemoCluster, source: Ask, slot: string, deadlineMs: number): Promise<void> {
  const drop = `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '${slot}'`;
  const isGone = async () => (await source(drop)).length === 0 && (await holders(cluster, slot)).length === 0;
  await waitFor(`slot "${slot}" to be dropped on every node`, isGone, deadlineMs);
}

/** A slot that is created just before a crash is not carried. */
export async function waitForCopies(cluster: DemoCluster, slot: string, deadlineMs: number): Promise<void> {
  const isEverywhere = async () => (await holders(cluster, slot)).length === cluster.nodes.length;
  await waitFor(`slot "${slot}" to exist on every node`, isEverywhere, deadlineMs);
}

async function holders(cluster: DemoCluster, slot: string): Promise<unknown[]> {
  const query = `SELECT FROM pg_replication_slots WHERE slot_name = '${slot}'`;
  return (await Promise.all(names(cluster).map((name) => ask(cluster, name, query)))).flat();
}

export const primaryUri = (cluster: DemoCluster) => `${cluster.connectionString()}&connect_timeout=2`;
