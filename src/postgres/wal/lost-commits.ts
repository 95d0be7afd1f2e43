/** Counts the committed transactions in a range of this server's WAL. */
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { runTool } from "../server/tools.js";

export interface WalPiece {
  readonly timeline: number;
  readonly fromLsn: Lsn;
  readonly endLsn: Lsn;
}

/**
 * Excludes pg_replica's own probes, which each write a logical message. PostgreSQL 13's pg_waldump does not identify
 * those. The output parsed is only a few lines, however long the range is.
 * @throws ToolError if the WAL is gone or cannot be read within `deadlineMs`
 */
export async function countCommits(
  { bindir, pgdata }: { readonly bindir: string; readonly pgdata: string },
  { timeline, fromLsn, endLsn }: WalPiece,
  deadlineMs: number,
): Promise<number> {
  const signal = AbortSignal.timeout(deadlineMs);
  const piece = ["--path", join(pgdata, "pg_wal"), "--timeline", String(timeline), "--start", fromLsn, "--end", endLsn];
  const dump = (...args: string[]) => runTool({ bindir, tool: "pg_waldump", args: [...piece, ...args], signal });
  const commits = commitsIn(await dump("--rmgr=Transaction", "--stats=record"));
  return Math.max(0, commits - ownMessagesIn(await dump("--rmgr=LogicalMessage")));
}

/** `Transaction/COMMIT   12 ( 80.00) ...`; a prepared transaction's commit is a record of its own kind. */
export function commitsIn(lines: readonly string[]): number {
  return lines.reduce((sum, line) => {
    const match = /^\s*Transaction\/COMMIT(?:_PREPARED)?\s+(\d+)\s/.exec(line);
    return sum + Number(match?.[1] ?? 0);
  }, 0);
}

export function ownMessagesIn(lines: readonly string[]): number {
  return lines.filter((line) => / transactional, prefix "pg_replica\./.test(line)).length;
}
