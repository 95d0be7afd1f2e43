/**
 * Physical slots for the other members, on every electable node.
 *
 * A slot is named after its member and after the newest promotion whose marker this server's data carry. A receiver asks
 * for the slot by the promotion that it was judged for, so a server never serves one that was pointed at it under another:
 * what it had then it may have lost in a rejoin, and its WAL may be another branch of the same timeline number, which
 * PostgreSQL does not notice. The slots of the promotion before become the new ones and keep what they hold.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../control/errors.js";
import type { Lsn, Member, Token } from "../../control/types.js";
import type { Row, Session, Statements } from "../access/types.js";
import { Deadline } from "../deadline.js";
import { ServerError } from "../errors.js";

type NodeId = Member["id"];

export interface MemberSlots {
  /** The newest promotion that this server's data know of, or under which it is being promoted. */
  readonly token: Token;
  /** This standby is about to be promoted under it: members that stream from it by older slots are sent away. */
  readonly isChosen?: boolean;
  readonly members: ReadonlyArray<{
    readonly id: NodeId;
    readonly confirmedLsn: Lsn | null;
    /** It is away, and the WAL volume runs full: it is copied again sooner than all writes end. */
    readonly letGo?: boolean;
    /** Nobody streams from here who has readers: the rows that its slot keeps from VACUUM are for nobody. */
    readonly hasNoReaders?: boolean;
    /** Its server runs and has received nothing for so long: an older connection is not its own any more. */
    readonly noReceiverForMs?: number | undefined;
  }>;
}

/** Of the names of members and their slots. */
export const slotPrefix = "pg_replica_";

/** application_name of a member: it carries the Raft id, so that a wiped node is never taken for its old self. */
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
  /** Holds no WAL any more, or never did: a standby that needs it can not use it. */
  useless: boolean;
  /** Keeps more WAL than the server would have anyway, and nobody takes it. */
  hoards: boolean;
  /**
   * Keeps rows from VACUUM since its standby's last word (hot_standby_feedback), and nobody takes that back. On a primary not those
   * of the catalogs: the standby's logical slots, which are to go on after a failover, need them when it is back. Nor where a new
   * slot could not keep the same WAL (`letRowsGo`).
   */
  keeps_rows: boolean;
}

/** For a walsender to end. */
const dismissMs = 1000;
const dismissPollMs = 2;

type Log = (level: "debug" | "warning", message: string) => void;

/** @returns whether WAL was let go, which the next checkpoint removes */
export async function maintainSlots(session: Session, wish: MemberSlots, log: Log): Promise<boolean> {
  const { token, members, isChosen } = wish;
  return session.run(async (statements) => {
    const keeper = new Keeper(statements, log);
    let present = await keeper.present();
    const isOf = (id: NodeId) => (slot: SlotRow) => isSlotOf(id, slot.slot_name);
    const wanted = new Set(members.map(({ id }) => memberSlotName(id, token)));
    let hasLetGo = false;
    // First what makes room: a server has only so many slots.
    for (const slot of present) {
      const member = members.find(({ id }) => isOf(id)(slot));
      const isLetGo = member?.letGo === true && slot.hoards;
      if (member !== undefined && !slot.useless && !isLetGo) continue;
      if (!(await keeper.drop(slot))) continue;
      present = present.filter((other) => other !== slot);
      hasLetGo ||= isLetGo;
      const why = isLetGo ? "kept WAL for a member that is away, on a volume that runs full," : "held no WAL any more";
      if (wanted.has(slot.slot_name)) log("warning", `slot ${slot.slot_name} ${why} and is made anew`);
    }
    let full: unknown = null;
    for (const { id } of members) {
      const name = memberSlotName(id, token);
      const own = present.filter(isOf(id));
      const older = own.filter((slot) => slot.slot_name !== name);
      try {
        if (older.length === own.length) await keeper.make(name, older.find((slot) => !slot.useless) ?? null);
      } catch (error) {
        // The others' slots have to move on, or they keep WAL until the volume is full, too.
        if (!isFull(error)) throw error;
        full = error;
        continue;
      }
      for (const slot of older) if (!(await keeper.drop(slot)) && isChosen) await keeper.dismiss(slot, id);
    }
    for (const slot of present) {
      const member = members.find(({ id }) => isOf(id)(slot));
      if (slot.keeps_rows && member?.hasNoReaders === true) await keeper.letRowsGo(slot);
      if (slot.active && member?.noReceiverForMs !== undefined) await keeper.free(slot, member.noReceiverForMs);
    }
    // One that is in use is moved by its walsender.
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

/** object_not_in_prerequisite_state: the WAL of a slot went between the look and the act. */
function hasLostWal(error: unknown): boolean {
  return error instanceof ServerError && error.sqlState === "55000";
}

/** configuration_limit_exceeded: max_replication_slots */
function isFull(error: unknown): boolean {
  return error instanceof ServerError && error.sqlState === "53400";
}

class Keeper {
  readonly #statements: Statements;
  readonly #log: Log;

  constructor(statements: Statements, log: Log) {
    this.#statements = statements;
    this.#log = log;
  }

  /** The one that holds the most WAL first. */
  present(): Promise<SlotRow[]> {
    return this.#statements.query<SlotRow>(
      `SELECT s.slot_name, s.active, s.wal_status IS NOT DISTINCT FROM 'lost' OR s.restart_lsn IS NULL AS useless,
          NOT s.active AND coalesce(pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
            ELSE pg_current_wal_lsn() END, s.restart_lsn) > pg_size_bytes(current_setting('max_wal_size')), false) AS hoards,
          NOT s.active AND CASE WHEN pg_is_in_recovery() THEN coalesce(s.xmin, s.catalog_xmin) IS NOT NULL
            ELSE s.xmin IS NOT NULL AND s.catalog_xmin IS NULL END
            AND s.restart_lsn >= (SELECT redo_lsn FROM pg_control_checkpoint()) AS keeps_rows
        FROM pg_replication_slots s
        WHERE s.slot_type = 'physical' AND NOT s.temporary AND starts_with(s.slot_name, $1)
        ORDER BY s.restart_lsn, s.slot_name`,
      [slotPrefix],
    );
  }

  /** @returns whether it is gone; one in use stays until it is not. */
  async drop({ slot_name: name, active }: SlotRow): Promise<boolean> {
    const sql = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1";
    return !active && this.#unlessInUse(this.#statements.query(sql, [name]), name);
  }

  /**
   * Ends the stream of a member, and drops its slot before its receiver is back. Only in recovery: afterwards the member may have the
   * new timeline, and needs the marker that follows.
   */
  async dismiss(slot: SlotRow, id: NodeId): Promise<void> {
    const end = `SELECT pg_terminate_backend(a.pid) FROM pg_replication_slots s JOIN pg_stat_activity a ON a.pid = s.active_pid
      WHERE s.slot_name = $1 AND a.application_name = $2 AND pg_is_in_recovery()`;
    const deadline = new Deadline(dismissMs);
    while (!deadline.passed) {
      const ended = await this.#statements.query(end, [slot.slot_name, memberName(id)]);
      if (ended.length > 0) await sleep(dismissPollMs);
      if ((await this.drop({ ...slot, active: false })) || ended.length === 0) return;
    }
    this.#log(
      "warning",
      `the walsender of slot ${slot.slot_name} does not end: its member may have to be copied again`,
    );
  }

  async make(name: string, from: SlotRow | null): Promise<void> {
    if (from !== null) {
      try {
        await this.#statements.query("SELECT pg_copy_physical_replication_slot($1, $2)", [from.slot_name, name]);
        return;
      } catch (error) {
        // Without a slot to spare the old one makes room: the WAL that it held is still here, and its member comes for it now.
        const isReplaced = isFull(error) && (await this.drop(from));
        if (!isReplaced && !hasLostWal(error)) throw error;
        this.#log("debug", `slot ${from.slot_name} could not be copied: ${describeError(error)}`);
      }
    }
    await this.#statements.query("SELECT pg_create_physical_replication_slot($1, true)", [name]);
  }

  /**
   * PostgreSQL lets nobody but the standby itself take that back, and copies it with the slot. On a former primary it would go on
   * to the next one, by the feedback, and there VACUUM would remove nothing any more. So a new slot takes its place, when that
   * keeps as much WAL: it begins where the last checkpoint does.
   */
  async letRowsGo({ slot_name: name }: SlotRow): Promise<void> {
    const fresh = `${slotPrefix}fresh`;
    const made = "SELECT lsn::text FROM pg_create_physical_replication_slot($1, true, true)";
    const begin = await this.#statements.query<{ lsn: string }>(made, [fresh]).catch((error: unknown) => {
      if (isFull(error)) return [];
      throw error;
    });
    if (begin[0] === undefined) return this.#log("debug", `slot ${name} keeps rows from VACUUM: no slot to spare`);
    const drop = `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
      WHERE slot_name = $1 AND NOT active AND restart_lsn >= $2`;
    try {
      const dropped = await this.#statements.query(drop, [name, begin[0].lsn]);
      if (dropped.length === 0) return;
      await this.#statements.query("SELECT pg_copy_physical_replication_slot($1, $2, false)", [fresh, name]);
    } finally {
      await this.#statements.query("SELECT pg_drop_replication_slot($1)", [fresh]);
    }
  }

  /**
   * Its walsender speaks to a connection that its member has lost: a firewall forgot it, or the member's host has another address
   * now. PostgreSQL finds that out after wal_sender_timeout, and refuses the member's new receiver until then. One that has just come
   * back has a new walsender before it says so.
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
      `slot ${name} was in use by a connection that its member has lost: ended, so that it can come back`,
    );
  }

  /**
   * Never beyond what this server has itself, and never backwards (the server refuses that). On standbys also to where a slot stands:
   * nobody else uses it, and PostgreSQL 18 ends slots that nobody uses.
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

  /** A member may connect to its slot between the look and the act; then the slot is in good hands, until next time. */
  async #unlessInUse(statement: Promise<unknown>, what: string): Promise<boolean> {
    try {
      await statement;
      return true;
    } catch (error) {
      if (!(error instanceof ServerError) || error.sqlState !== "55006") throw error;
      this.#log("debug", `member slots (${what}): in use now, left as they are`);
      return false;
    }
  }
}
