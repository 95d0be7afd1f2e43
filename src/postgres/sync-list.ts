/**
 * The list of synchronous standbys: setting it, proving it in force, and who has flushed what.
 *
 * Proof: the checkpointer and all walsenders acknowledge a reload that came with the list, and then a second one. Each
 * acknowledges while it reads the file; the second one says that it is through with what it does after the first.
 */
import type { Lsn, SyncList } from "../control/types.js";
import { alterSystem, reload, resetSystem } from "./configure.js";
import { Deadline, sleep } from "./deadline.js";
import { ServerError } from "./errors.js";
import { withExtension } from "./marker.js";
import type { Row, Session } from "./session.js";
import { memberName, slotSuffixPattern } from "./slots.js";

export interface SyncListContext {
  readonly session: Session;
  /** Greater than every generation that this agent has used on this server. */
  readonly nextGeneration: (atLeast: number) => number;
}

const pollMs = 2;
/** A walsender that was started after a reload has nothing new to read: it acknowledges the next one. */
const patienceMs = 100;

/** `synchronous_standby_names` for a list; empty for one of nobody. */
export function formatSyncList({ members, acks }: SyncList): string {
  return acks === 0 ? "" : `ANY ${acks} (${members.map(memberName).join(", ")})`;
}

/** A list that this product has set; null: empty, or an operator's own. */
export function parseSyncList(text: string): SyncList | null {
  const [, acks, names] = /^ANY (\d+) \(([a-z0-9_, ]+)\)$/.exec(text) ?? [];
  if (acks === undefined || names === undefined) return null;
  const members = names.split(", ").map((name) => Number(/^pg_replica_(\d+)$/.exec(name)?.[1] ?? 0));
  return members.every((id) => Number.isSafeInteger(id) && id > 0) ? { members, acks: Number(acks) } : null;
}

export async function setSyncList(context: SyncListContext, list: SyncList, deadlineMs: number): Promise<void> {
  const { session } = context;
  const deadline = new Deadline(deadlineMs);
  const text = formatSyncList(list);
  const present = await readPresent(session);
  await writeList(session, text, list.acks, present.required);
  let generation = await reloadAs(context, present.generation + 1);
  generation = await acknowledged(context, generation, deadline);
  await acknowledged(context, await reloadAs(context, generation + 1), deadline);
  if (text !== "") await requireInForce(session, text, deadline);
}

/** Somebody else's reload may fall between the two: sessions must never demand more than the list they see asks for. */
async function writeList(session: Session, text: string, acks: number, requiredBefore: number): Promise<void> {
  await session.run(async (statements) => {
    const require = () => alterSystem(statements, "pg_replica.required_standbys", String(acks));
    if (acks < requiredBefore) await require();
    // Not an empty text of our own: what an operator has in postgresql.conf is to count again.
    if (text === "") await resetSystem(statements, "synchronous_standby_names");
    else await alterSystem(statements, "synchronous_standby_names", text);
    if (acks >= requiredBefore) await require();
  });
}

interface PresentRow extends Row {
  generation: number;
  required: number;
}

async function readPresent(session: Session): Promise<PresentRow> {
  const [row] = await session.query<PresentRow>(
    `SELECT coalesce(nullif(current_setting('pg_replica.reload_generation', true), ''), '0')::int AS generation,
      greatest(nullif(current_setting('pg_replica.required_standbys', true), '')::int, 0) AS required`,
  );
  return row ?? { generation: 0, required: 0 };
}

async function reloadAs({ session, nextGeneration }: SyncListContext, atLeast: number): Promise<number> {
  const generation = nextGeneration(atLeast);
  await session.run(async (statements) => {
    await alterSystem(statements, "pg_replica.reload_generation", String(generation));
    await reload(statements);
  });
  return generation;
}

/** @returns the generation that was acknowledged: `first` or, when a walsender was started meanwhile, a later one. */
async function acknowledged(context: SyncListContext, first: number, deadline: Deadline): Promise<number> {
  let generation = first;
  for (let patience = new Deadline(patienceMs); ; ) {
    const [row] = await context.session.run((statements) =>
      withExtension(statements, () =>
        statements.query<{ read: number }>("SELECT pg_replica.sync_list_generation() AS read"),
      ),
    );
    if ((row?.read ?? 0) >= generation) return generation;
    if (deadline.passed) {
      throw new ServerError(
        "SYNC_LIST_NOT_PROVEN",
        `the list of synchronous standbys was set, but not every process has read it within ${deadline.totalMs} ms: ` +
          `${await lateProcesses(context.session)}`,
      );
    }
    if (patience.passed) {
      generation = await reloadAs(context, generation + 1);
      patience = new Deadline(2 * patienceMs);
    }
    await sleep(pollMs);
  }
}

interface LateRow extends Row {
  who: string | null;
}

async function lateProcesses(session: Session): Promise<string> {
  const [row] = await session.query<LateRow>(
    `SELECT string_agg(a.backend_type || ' ' || a.pid || coalesce(' (' || nullif(a.application_name, '') || ')', ''), ', ') AS who
      FROM pg_stat_activity a WHERE a.backend_type IN ('checkpointer', 'walsender')`,
  );
  return `one of ${row?.who ?? "the checkpointer and the walsenders"}`;
}

/** A value on the server's command line wins over what is set here, and nothing else would tell. */
async function requireInForce(session: Session, text: string, deadline: Deadline): Promise<void> {
  for (;;) {
    const [row] = await session.query<{ names: string }>(
      "SELECT current_setting('synchronous_standby_names') AS names",
    );
    if (row?.names === text) return;
    if (deadline.passed) {
      throw new ServerError(
        "SYNC_LIST_NOT_PROVEN",
        `synchronous_standby_names is "${row?.names ?? ""}" although "${text}" was set: take it off the server's command line`,
      );
    }
    await sleep(pollMs);
  }
}

/** By slot, which one walsender can use at a time: the name alone could be shown twice. */
export async function isFlushedBy(session: Session, { members, acks }: SyncList, lsn: Lsn): Promise<boolean> {
  if (acks === 0) return true;
  // Asked again and again while the standbys need the processor, and to plan it takes longer than to run it.
  const [row] = await session.run((statements) =>
    statements.prepared<{ flushed: number }>(
      "flushed",
      `SELECT count(DISTINCT r.application_name)::int AS flushed
      FROM pg_replication_slots s JOIN pg_stat_replication r ON r.pid = s.active_pid
      WHERE r.application_name = ANY ($1::text[]) AND r.flush_lsn >= $2::pg_lsn
        AND s.slot_name ~ ('^' || r.application_name || $3)`,
      [members.map(memberName), lsn, slotSuffixPattern],
    ),
  );
  return (row?.flushed ?? 0) >= acks;
}
