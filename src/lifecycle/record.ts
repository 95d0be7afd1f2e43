/**
 * The one durable record of what a node must do before its server may start (docs/internals/lifecycle.md). Every change replaces
 * it as a whole, so a crash leaves a node in one state or the next, and never between them.
 */

import * as v from "valibot";
import { orderSchema, type RejoinIntent } from "./order.js";

const format = v.literal(1);

/** The links of a data directory that a re-clone has to make again. */
export const layoutSchema = v.object({
  format,
  /** PostgreSQL's major version, because PG_VERSION is gone during a re-clone. */
  major: v.number(),
  /** Where pg_wal pointed, or itself when a volume is mounted on it; null when it was a directory. */
  walDirectory: v.nullable(v.string()),
  /** Tablespace OID to directory. */
  tablespaces: v.record(v.string(), v.string()),
});

/** Why a rejoin kept the node's data: no source was found before anything was destroyed, or the node has not diverged. */
const keptFor = ["given-up", "unchanged"] as const;

const rejoinJournalSchema = v.object({
  format,
  kind: v.literal("rejoin"),
  phase: v.picklist(["recover", "move-out", "ready", "rewind", "apply", "rebuild", "move-in"]),
  /** The directory that `move-in` takes the entries from. */
  from: v.nullable(v.picklist(["staging", "staging.new"])),
  /** True if single-user recovery wrote WAL, in which case "no rewind required" cannot be trusted. */
  recovered: v.boolean(),
  /** Set if `move-in` restores the original data. */
  kept: v.exactOptional(v.picklist(keptFor)),
});

export const lifecycleSchema = v.object({
  /** Why the server must not start: a restore or upgrade has stopped the cluster, or has outdated this node's data. */
  hold: v.exactOptional(v.string()),
  /** The rejoin that is due or under way. */
  order: v.exactOptional(orderSchema),
  /** The phase of whatever is replacing the data. It is recorded before its work begins, and that work can be repeated. */
  journal: v.exactOptional(
    v.variant("kind", [
      rejoinJournalSchema,
      v.object({ format, kind: v.literal("clone"), phase: v.picklist(["copy", "move-in"]) }),
      v.object({ format, kind: v.literal("swap"), phase: v.picklist(["move-out", "move-in"]), layout: layoutSchema }),
    ]),
  ),
  /** Recorded before a rejoin moves or deletes anything. */
  layout: v.exactOptional(layoutSchema),
  /** The source whose clone has failed on a checksum, while this node has no usable data. */
  damagedSource: v.exactOptional(v.string()),
  /** Why earlier rejoins under this token were given up. */
  postponed: v.exactOptional(v.object({ token: v.string(), reasons: v.array(v.string()) })),
  /** How the last rejoin ended, until an agent has noted that in the node's state. */
  outcome: v.exactOptional(
    v.object({
      ending: v.picklist([...keptFor, "complete"]),
      token: v.string(),
      /** As in the order. */
      unfinished: v.nullable(v.string()),
      /** Set if a re-clone has failed under this token, including one that replaced a rewind. */
      hasRecloneFailed: v.exactOptional(v.literal(true)),
      /** The name of the source, if that re-clone failed on a bad checksum. */
      damagedSource: v.exactOptional(v.string()),
    }),
  ),
  /** The primary is restarting in place. */
  restart: v.exactOptional(
    v.object({
      token: v.object({ term: v.number(), index: v.number() }),
      /** The wall-clock time until which the leader is asked not to fail over. */
      awaitedUntilMs: v.number(),
      /** Present once the server has stopped and its agent has committed itself not to release the lease. */
      shutdownLsn: v.exactOptional(v.string()),
      claimed: v.exactOptional(v.boolean()),
      /** True if the service was stopped while unlogged tables may have had rows. */
      hasUnloggedRows: v.exactOptional(v.boolean()),
      /** True for a requested restart in which a failover would lose no unlogged data. */
      isUnloggedEmpty: v.exactOptional(v.boolean()),
    }),
  ),
});

export type Lifecycle = Readonly<v.InferOutput<typeof lifecycleSchema>>;
export type Layout = Readonly<v.InferOutput<typeof layoutSchema>>;
export type RejoinJournal = Readonly<v.InferOutput<typeof rejoinJournalSchema>>;
export type Kept = (typeof keptFor)[number];
export type RejoinOutcome = NonNullable<Lifecycle["outcome"]>;
export type RestartNote = NonNullable<Lifecycle["restart"]>;
/** A reason for giving up that the next rejoin under the same token has to know about. */
export type Postponement = "unclean" | "superseded" | "copy-failed" | "source-damaged";

/** Applies `change` to the current record, whoever else is writing, and resolves with the result once that is durable. */
export type UpdateLifecycle = (change: (record: Lifecycle) => Lifecycle) => Promise<Lifecycle>;

// Questions

/** What the node must do next. The library lets the server start only on "run" and "restart". */
export function dutyOf(record: Lifecycle): "run" | "restart" | "rewind" | "re-clone" | "hold" | "clone" | "swap" {
  const { order, journal, restart } = record;
  if (journal !== undefined && journal.kind !== "rejoin") return journal.kind;
  if (isHeld(record)) return "hold";
  if (!isRejoinPending(record)) return restart === undefined ? "run" : "restart";
  const isCopy = order?.method === "rebuild" || journal?.phase === "rebuild" || journal?.from === "staging.new";
  return isCopy ? "re-clone" : "rewind";
}

/** True if a blocked agent must decide first. A rejoin that it has ordered goes ahead, and so does one that needs no source. */
export function isHeld({ hold, order, journal }: Lifecycle): boolean {
  if (hold === undefined) return false;
  if (journal?.kind === "swap") return true;
  return journal?.phase !== "apply" && journal?.phase !== "move-in" && order?.hold !== hold;
}

export function isRejoinPending(record: Lifecycle): boolean {
  return record.order !== undefined || rejoinJournalOf(record) !== null;
}

export function rejoinJournalOf({ journal }: Lifecycle): RejoinJournal | null {
  return journal?.kind === "rejoin" ? journal : null;
}

/** True if the node's data is unchanged, in PGDATA or in the staging directory. */
export function isIntact({ journal }: Lifecycle): boolean {
  return journal === undefined || ["recover", "move-out", "ready"].includes(journal.phase);
}

export function wasPostponed({ postponed }: Lifecycle, token: string, reason: Postponement): boolean {
  return postponed?.token === token && postponed.reasons.includes(reason);
}

// Changes

export function without(record: Lifecycle, ...fields: readonly (keyof Lifecycle)[]): Lifecycle {
  return Object.fromEntries(Object.entries(record).filter(([name]) => !fields.includes(name as keyof Lifecycle)));
}

/** Forgets a rejoin and its progress, because its data is gone or is being swapped out. */
export function withoutRejoin(record: Lifecycle): Lifecycle {
  return without(record, "order", "journal", "layout", "damagedSource", "postponed");
}

/** Cancels a rejoin on which `prepare` has not begun to act. */
export function withdrawn(record: Lifecycle): Lifecycle {
  return record.journal === undefined ? without(record, "order") : record;
}

export function postponed(record: Lifecycle, token: string, reason: Postponement): Lifecycle {
  const earlier = record.postponed?.token === token ? record.postponed.reasons : [];
  // The source may have been repaired since an earlier attempt.
  const reasons = new Set([...earlier.filter((word) => word !== "source-damaged"), reason]);
  return { ...record, postponed: { token, reasons: [...reasons] } };
}

/** Turns the order into the outcome for the agent, and lifts the hold that the order has answered. */
export function finished(record: Lifecycle, ending: RejoinOutcome["ending"]): Lifecycle {
  const { order } = record;
  const rest = withoutRejoin(record);
  if (ending === "given-up") {
    const outcome = order && outcomeOf(record, order, ending);
    return { ...rest, ...(record.postponed && { postponed: record.postponed }), ...(outcome && { outcome }) };
  }
  if (order === undefined) return rest;
  // Unchanged data of an earlier generation may end before the new one begins, so it does not count until it has the marker.
  const outcome = outcomeOf(rest, order, order.hold === undefined ? ending : "complete");
  return { ...(order.hold === rest.hold ? without(rest, "hold") : rest), outcome };
}

export function outcomeOf(
  record: Lifecycle,
  { token, unfinished, source }: Pick<RejoinIntent, "token" | "unfinished"> & { readonly source?: { node: string } },
  ending: RejoinOutcome["ending"],
): RejoinOutcome {
  return {
    ending,
    token,
    unfinished: unfinished ?? null,
    ...(wasPostponed(record, token, "copy-failed") && { hasRecloneFailed: true }),
    ...(source && wasPostponed(record, token, "source-damaged") && { damagedSource: source.node }),
  };
}
