/**
 * Physical slots for the other members. A slot is named after its member and the newest promotion in this server's data. A
 * standby that was pointed here under another promotion therefore finds no slot. It could otherwise stream a different
 * branch with the same timeline number, which PostgreSQL does not detect. After a promotion the slots are renamed and keep
 * their WAL.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import { catalogGuard, walGuard } from "../../control/retention/slot-rules.js";
import type { Member } from "../../control/state/member.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import type { Row, ServerAccess, Statements } from "../access/types.js";
import { Deadline } from "../deadline.js";
import { ServerError } from "../errors.js";

type NodeId = Member["id"];

export interface MemberSlots {
  /** The newest promotion that this server's data know of, or under which it is being promoted. */
  readonly token: Token;
  /** True if this standby is about to be promoted. Members that stream through older slots are disconnected. */
  readonly isChosen?: boolean;
  /**
   * The primary that this server replaces. Its slot is renamed first, while the restartpoint is still that of the old timeline.
   * Those that are renamed after the promotion retain as much WAL.
   */
  readonly predecessor?: NodeId;
  /** True to leave the other slots under their old names for now. */
  readonly renamesOnlyPredecessor?: boolean;
  /** Former members, which are disconnected. One whose agent is down or cut off would otherwise keep streaming. */
  readonly removed?: readonly NodeId[];
  readonly members: ReadonlyArray<{
    readonly id: NodeId;
    readonly confirmedLsn: Lsn | null;
    /** True to release this absent member's WAL because the volume is nearly full. */
    readonly letGo?: boolean;
    /** True if the member has no queries for which its slot would have to hold back VACUUM. */
    readonly hasNoReaders?: boolean;
    /** True if nothing is to be held back for the member, not even the catalog rows for its own logical slots. */
    readonly hasNoClaim?: boolean;
    /** The member has had no WAL receiver for this long, so an older connection to its slot is dead. */
    readonly noReceiverForMs?: number | undefined;
  }>;
}

/** The prefix of member names and slot names. */
export const slotPrefix = "pg_replica_";

/** A member's application_name. It includes the Raft ID, so that a wiped node is never mistaken for its former self. */
export function memberName(id: NodeId): string {
  return `${slotPrefix}${id}`;
}

/** The slot of a member on servers that know of no newer promotion than `token`. */
export function memberSlotName(id: NodeId, token: Token): string {
  return `${memberName(id)}_${token.term}_${token.index}`;
}

export function isSlotOf(id: NodeId, slotName: string): boolean {
  return slotName === memberName(id) || slotName.startsWith(`${memberName(id)}_`);
}

interface SlotRow extends Row {
  slot_name: string;
  active: boolean;
  /** The slot is invalidated or has never reserved WAL. */
  useless: boolean;
  /** The slot is inactive and retains more than max_wal_size. */
  hoards: boolean;
  restart_lsn: Lsn | null;
  /** The slot is inactive, and holds back VACUUM of all tables with stale feedback. */
  keeps_rows: boolean;
  /** The same for the catalogs; 0 if it does not. */
  catalog_xmin: number;
  /** From version 16 on, the member's own logical slots may need the primary's catalog rows. */
  serves_decoding: boolean;
  /** A new slot would retain as much WAL. */
  is_recent: boolean;
  in_recovery: boolean;
}

/** Time allowed for a WAL sender to exit. */
const dismissMs = 1000;
const dismissPollMs = 2;

type Log = (level: "debug" | "warning", message: string) => void;

/** @returns whether WAL was released, which the next checkpoint removes */
export async function maintainSlots(
  { sql, askWorker }: Pick<ServerAccess, "sql" | "askWorker">,
  request: MemberSlots,
  log: Log,
): Promise<boolean> {
  const { token, members, isChosen, predecessor, removed = [] } = request;
  return sql.run(async (statements) => {
    const keeper = new Keeper(statements, askWorker, log);
    let present = await keeper.present();
    const isOf = (id: NodeId) => (slot: SlotRow) => isSlotOf(id, slot.slot_name);
    const wanted = new Set(members.map(({ id }) => memberSlotName(id, token)));
    let hasLetGo = false;
    // Drop first, because max_replication_slots may be reached.
    for (const slot of present) {
      const member = members.find(({ id }) => isOf(id)(slot));
      const isLetGo = member?.letGo === true && slot.hoards;
      if (member !== undefined && !slot.useless && !isLetGo) continue;
      const former = removed.find((id) => isOf(id)(slot));
      if (slot.active && former !== undefined) await keeper.dismiss(slot, former, true);
      if (!(await keeper.drop(slot))) continue;
      present = present.filter((other) => other !== slot);
      hasLetGo ||= isLetGo;
      const why = isLetGo
        ? "retained WAL for a disconnected member on a nearly full volume"
        : "no longer retained any WAL";
      if (wanted.has(slot.slot_name))
        log("warning", `recreating replication slot "${slot.slot_name}" because it ${why}`);
    }
    let full: unknown = null;
    const first = members.filter(({ id }) => id === predecessor);
    const rest = request.renamesOnlyPredecessor ? [] : members.filter(({ id }) => id !== predecessor);
    const floor = predecessor === undefined ? "" : memberSlotName(predecessor, token);
    for (const { id } of [...first, ...rest]) {
      const name = memberSlotName(id, token);
      const own = present.filter(isOf(id));
      const older = own.filter((slot) => slot.slot_name !== name);
      try {
        if (older.length === own.length) await keeper.make(name, older.find((slot) => !slot.useless) ?? null, floor);
      } catch (error) {
        // Continue if no slot is free, because the other slots must still advance or they would fill the volume.
        if (!isFull(error)) throw error;
        full = error;
        continue;
      }
      for (const slot of older) if (!(await keeper.drop(slot)) && isChosen) await keeper.dismiss(slot, id);
    }
    for (const slot of present) {
      const member = members.find(({ id }) => isOf(id)(slot));
      // Skip slots with an older name. They are gone by now, and the next round handles their successors.
      if (member !== undefined && wanted.has(slot.slot_name) && (member.hasNoReaders || member.hasNoClaim))
        await keeper.clearXminHorizon(slot, member.hasNoClaim === true);
      if (slot.active && member?.noReceiverForMs !== undefined) await keeper.free(slot, member.noReceiverForMs);
    }
    // An active slot is advanced by its WAL sender.
    const inUse = new Set(present.filter(({ active }) => active).map((slot) => slot.slot_name));
    await keeper.advance(
      members.flatMap(({ id, confirmedLsn: lsn }) => {
        const name = memberSlotName(id, token);
        return lsn === null || inUse.has(name) ? [] : [{ name, lsn }];
      }),
    );
    if (full !== null) throw full;
    return hasLetGo;
  });
}

/** object_not_in_prerequisite_state: the slot was invalidated after it was listed. */
function hasLostWal(error: unknown): boolean {
  return error instanceof ServerError && error.sqlState === "55000";
}

/** configuration_limit_exceeded: max_replication_slots */
function isFull(error: unknown): boolean {
  return error instanceof ServerError && error.sqlState === "53400";
}

class Keeper {
  readonly #statements: Statements;
  readonly #askWorker: ServerAccess["askWorker"];
  readonly #log: Log;

  constructor(statements: Statements, askWorker: ServerAccess["askWorker"], log: Log) {
    this.#statements = statements;
    this.#askWorker = askWorker;
    this.#log = log;
  }

  /** Lists the member slots, oldest position first. */
  present(): Promise<SlotRow[]> {
    return this.#statements.query<SlotRow>(
      `SELECT s.slot_name, s.active, s.wal_status IS NOT DISTINCT FROM 'lost' OR s.restart_lsn IS NULL AS useless,
          NOT s.active AND coalesce(pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
            ELSE pg_current_wal_lsn() END, s.restart_lsn) > pg_size_bytes(current_setting('max_wal_size')), false) AS hoards,
          s.restart_lsn::text, NOT s.active AND s.xmin IS NOT NULL AS keeps_rows,
          CASE WHEN s.active THEN 0 ELSE coalesce(s.catalog_xmin::text::float8, 0) END AS catalog_xmin,
          NOT pg_is_in_recovery() AND current_setting('server_version_num')::int >= 160000 AS serves_decoding,
          s.restart_lsn >= (SELECT redo_lsn FROM pg_control_checkpoint()) AS is_recent, pg_is_in_recovery() AS in_recovery
        FROM pg_replication_slots s
        WHERE s.slot_type = 'physical' AND NOT s.temporary AND starts_with(s.slot_name, $1) AND s.slot_name NOT IN ($2, $3)
        ORDER BY s.restart_lsn, s.slot_name`,
      [slotPrefix, catalogGuard, walGuard],
    );
  }

  /** @returns false if the slot is in use */
  async drop({ slot_name: name, active }: SlotRow): Promise<boolean> {
    const sql = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1";
    return !active && this.#unlessInUse(this.#statements.query(sql, [name]), name);
  }

  /**
   * Disconnects a member and drops its slot before it reconnects. Unless it was removed, this happens only in recovery:
   * afterwards the member may have the new timeline, and needs the marker that follows.
   */
  async dismiss(slot: SlotRow, id: NodeId, isRemoved = false): Promise<void> {
    const end = `SELECT pg_terminate_backend(a.pid) FROM pg_replication_slots s JOIN pg_stat_activity a ON a.pid = s.active_pid
      WHERE s.slot_name = $1 AND a.application_name = $2 ${isRemoved ? "" : "AND pg_is_in_recovery()"}`;
    const deadline = new Deadline(dismissMs);
    while (!deadline.passed) {
      const ended = await this.#statements.query(end, [slot.slot_name, memberName(id)]);
      if (ended.length > 0) await sleep(dismissPollMs);
      if ((await this.drop({ ...slot, active: false })) || ended.length === 0) return;
    }
    this.#log(
      "warning",
      `the WAL sender of replication slot "${slot.slot_name}" has not exited; its member may need to be re-cloned`,
    );
  }

  /** @param floor a slot to copy instead of `from` if it retains more */
  async make(name: string, from: SlotRow | null, floor: string): Promise<void> {
    if (from !== null) {
      try {
        if (from.in_recovery && from.is_recent && (await this.#makeAtRestartpoint(name, from))) return;
        const copy = `SELECT pg_copy_physical_replication_slot(coalesce((SELECT slot_name FROM pg_replication_slots
          WHERE slot_name = $3::name AND NOT active AND wal_status <> 'lost' AND restart_lsn < $4::pg_lsn), $1::name), $2)`;
        await this.#statements.query(copy, [from.slot_name, name, floor, from.restart_lsn]);
        return;
      } catch (error) {
        // If no slot is free, drop the old one first. Its WAL stays until the next checkpoint.
        const isReplaced = isFull(error) && (await this.drop(from));
        if (!isReplaced && !hasLostWal(error)) throw error;
        this.#log("debug", `slot ${from.slot_name} could not be copied: ${describeError(error)}`);
      }
    }
    await this.#statements.query("SELECT pg_create_physical_replication_slot($1, true)", [name]);
  }

  /**
   * Creates a slot at the last restartpoint, which may be earlier than the old slot. After a change of primary, the
   * member may need a rewind, which reads the WAL from the last common checkpoint on. The member may have removed that
   * WAL, and the checkpoint after a promotion would remove it here.
   * @returns false if a restartpoint has meanwhile passed the old slot
   */
  async #makeAtRestartpoint(name: string, { restart_lsn: oldLsn }: SlotRow): Promise<boolean> {
    const sql = "SELECT lsn <= $2::pg_lsn AS is_older FROM pg_create_physical_replication_slot($1, true)";
    const [made] = await this.#statements.query<{ is_older: boolean }>(sql, [name, oldLsn]);
    if (made?.is_older) return true;
    await this.#statements.query("SELECT pg_drop_replication_slot($1)", [name]);
    return false;
  }

  /** Clears a slot's horizon, which only its standby could reset. A former primary would feed it back to its successor. */
  async clearXminHorizon(slot: SlotRow, hasNoClaim: boolean): Promise<void> {
    const { slot_name: name, restart_lsn: lsn } = slot;
    const catalogXmin = slot.serves_decoding && !hasNoClaim ? slot.catalog_xmin : 0;
    if (!slot.keeps_rows && catalogXmin === slot.catalog_xmin) return;
    const physical = ["0", "", "0/0", "false", "0/0", ""];
    await this.#unlessInUse(this.#askWorker("write-slot", name, lsn ?? "0/0", String(catalogXmin), ...physical), name);
  }

  /**
   * Terminates a WAL sender whose connection is dead, which would occupy the slot until wal_sender_timeout. The age limit
   * spares a member that has reconnected but not yet reported it.
   */
  async free({ slot_name: name }: SlotRow, olderThanMs: number): Promise<void> {
    const ended = await this.#statements.query(
      `SELECT pg_terminate_backend(a.pid) FROM pg_replication_slots s JOIN pg_stat_activity a ON a.pid = s.active_pid
        WHERE s.slot_name = $1 AND a.backend_start <= clock_timestamp() - $2::float8 * interval '1 ms'`,
      [name, olderThanMs],
    );
    if (ended.length === 0) return;
    this.#log(
      "warning",
      `terminated a stale connection that was using replication slot "${name}", so that its member can reconnect`,
    );
  }

  /**
   * Advances slots, but not beyond this server's own position. A standby also touches slots that have not moved, because
   * PostgreSQL 18 can invalidate idle slots.
   */
  async advance(known: ReadonlyArray<{ readonly name: string; readonly lsn: Lsn }>): Promise<void> {
    if (known.length === 0) return;
    const sql = `
SELECT pg_replication_slot_advance(s.slot_name, g.upto) FROM pg_replication_slots s
  JOIN (SELECT w.name, least(w.lsn, CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
      ELSE pg_current_wal_flush_lsn() END) AS upto
    FROM unnest($1::name[], $2::pg_lsn[]) AS w(name, lsn)) g ON g.name = s.slot_name
  WHERE NOT s.active AND (g.upto > s.restart_lsn OR g.upto = s.restart_lsn AND pg_is_in_recovery())`;
    const values = [known.map(({ name }) => name), known.map(({ lsn }) => lsn)];
    await this.#unlessInUse(this.#statements.query(sql, values), "advance");
  }

  /** Returns false if a member has connected to the slot since it was listed. */
  async #unlessInUse(statement: Promise<unknown>, what: string): Promise<boolean> {
    try {
      await statement;
      return true;
    } catch (error) {
      if (!(error instanceof ServerError) || error.sqlState !== "55006") throw error;
      this.#log("debug", `member slots (${what}): skipped because they are in use`);
      return false;
    }
  }
}
