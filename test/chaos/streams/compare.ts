// Compares what a stream delivered with its source, and decides what the mode allows. Pure.
import type { Excuse } from "../../../simulation/checks/promise/excuses.js";
import type { ModeName } from "../mode.js";

export interface Rows {
  /** The rows that the source had before the receiver caught up. */
  readonly required: readonly number[];
  /** The rows that the source had afterwards. */
  readonly existing: readonly number[];
  readonly received: readonly number[];
}

export interface Difference {
  readonly missing: readonly number[];
  readonly repeated: readonly number[];
  /** Received, but not in the source. */
  readonly extra: readonly number[];
}

export function compareRows({ required, existing, received }: Rows): Difference {
  const seen = new Set<number>();
  const repeated = new Set<number>();
  for (const id of received) (seen.has(id) ? repeated : seen).add(id);
  const source = new Set(existing);
  return {
    missing: required.filter((id) => !seen.has(id)),
    repeated: [...repeated],
    extra: [...seen].filter((id) => !source.has(id)),
  };
}

export function describeDifference({ missing, repeated, extra }: Difference): string[] {
  const describe = (ids: readonly number[], what: string) =>
    ids.length === 0
      ? []
      : [`${ids.length} rows ${what}: ${ids.slice(0, 5).join(", ")}${ids.length > 5 ? ", ..." : ""}`];
  return [
    ...describe(missing, "are missing"),
    ...describe(repeated, "arrived more than once"),
    ...describe(extra, "are not in the source"),
  ];
}

/** An error that demands a resynchronization. Any other, such as a failed catalog lookup, means that the stream is broken. */
export function demandsResynchronization(error: string): boolean {
  return /replication slot "\w+" does not exist|can no longer (get changes from|access) replication slot|resynchroniz/i.test(
    error,
  );
}

/** Returns the history entry that reports a gap in the slot or subscription `name`, or null. */
export function noticeAbout(name: string, history: readonly string[]): string | null {
  return history.find((text) => text.includes(`"${name}"`) && /\blost\b|resynchroniz/i.test(text)) ?? null;
}

export interface Delivery {
  readonly difference: Difference;
  /** Null if the receiver caught up. Otherwise its last error, or "" if it reported none. */
  readonly stoppedBy: string | null;
  /** What history has reported about this stream since its last comparison. */
  readonly notice: string | null;
  /** True if the receiver does not track its own position. */
  readonly mayRepeat: boolean;
  /** True if the source is the cluster, which can lose rows in asynchronous mode after sending them. */
  readonly isOutbound: boolean;
}

export interface DeliveryVerdict {
  readonly errors: readonly string[];
  /** Why the receiver must start again from a new copy, or null. */
  readonly resynchronize: string | null;
  /** Why a gap, or a row that the source lacks, is no error. */
  readonly excuse?: Excuse;
}

export function judgeDelivery(delivery: Delivery, mode: ModeName): DeliveryVerdict {
  const { difference, stoppedBy, notice, mayRepeat, isOutbound } = delivery;
  if (stoppedBy !== null) {
    const told = demandsResynchronization(stoppedBy) ? stoppedBy : notice;
    if (told !== null) return judgeReportedGap(told, mode);
    return { errors: [stoppedBy === "" ? "stopped without an error" : `stopped: ${stoppedBy}`], resynchronize: null };
  }
  const mayKeepLostRows = isOutbound && mode === "async" && difference.extra.length > 0;
  const errors = describeDifference({
    missing: difference.missing,
    repeated: mayRepeat ? [] : difference.repeated,
    extra: mayKeepLostRows ? [] : difference.extra,
  });
  if (errors.length > 0 && notice !== null) return judgeReportedGap(notice, mode);
  return {
    errors: errors.map((error) => `without an error or a notice, ${error}`),
    resynchronize: null,
    ...(mayKeepLostRows && { excuse: "asynchronousMode" }),
  };
}

export function judgeReportedGap(report: string, mode: ModeName): DeliveryVerdict {
  return mode === "async"
    ? { errors: [], resynchronize: report, excuse: "asynchronousMode" }
    : { errors: [`has a gap in quorum mode: ${report}`], resynchronize: null };
}
