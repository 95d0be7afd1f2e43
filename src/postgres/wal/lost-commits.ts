/** Counts the commits in a range of this server's WAL of which a client may have been told. See extension/fence/lost_commits.c. */
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { parseToken, type Token } from "../../control/values/token.js";
import { readText } from "../../storage/limited-read.js";
import { runTool } from "../server/tools.js";

export interface WalPiece {
  readonly timeline: number;
  readonly fromLsn: Lsn;
  readonly endLsn: Lsn;
}

/** @throws ToolError if the WAL is gone or cannot be read within `deadlineMs` */
export async function countCommits(
  { bindir, pgdata }: { readonly bindir: string; readonly pgdata: string },
  { timeline, fromLsn, endLsn }: WalPiece,
  deadlineMs: number,
): Promise<number> {
  const signal = AbortSignal.timeout(deadlineMs);
  const piece = ["--path", join(pgdata, "pg_wal"), "--timeline", String(timeline), "--start", fromLsn, "--end", endLsn];
  const dump = (args: readonly string[], onOutput: (line: string) => void = () => undefined) =>
    runTool({ bindir, tool: "pg_waldump", args: [...piece, ...args], signal, onOutput });
  // A summary is much faster than a line for each commit.
  let commits = commitsIn(await dump(["--rmgr=Transaction", "--stats=record"]));
  const marked = new Set<string>();
  const noteMark = (line: string) => {
    const xid = markedTransaction(line);
    if (xid !== null) marked.add(xid);
  };
  if (commits > 0) await Promise.all(["XLOG", "LogicalMessage"].map((name) => dump([`--rmgr=${name}`], noteMark)));
  if (marked.size === 0) return commits;
  // A marked transaction may not have committed.
  await dump(["--rmgr=Transaction"], (line) => {
    if (marked.has(committedTransaction(line) ?? "")) commits -= 1;
  });
  return commits;
}

/** `Transaction/COMMIT   12 ( 80.00) ...`; a prepared transaction's commit is a record of its own kind. */
export function commitsIn(lines: readonly string[]): number {
  return lines.reduce((sum, line) => {
    const match = /^\s*Transaction\/COMMIT(?:_PREPARED)?\s+(\d+)\s/.exec(line);
    return sum + Number(match?.[1] ?? 0);
  }, 0);
}

/**
 * Returns the XID if the record shows that its transaction had no client. The probes of a 0.9.0 agent without workers
 * have a logical message instead, which PostgreSQL 13's pg_waldump does not identify.
 */
export function markedTransaction(line: string): string | null {
  return /tx: +([1-9]\d*), [^"]* desc: (?:NOOP|MESSAGE transactional, prefix "pg_replica\.)/.exec(line)?.[1] ?? null;
}

export function committedTransaction(line: string): string | null {
  return /tx: +(\d+), .*? desc: COMMIT /.exec(line)?.[1] ?? null;
}

/** The token under which this server has acknowledged commits that a crash may have lost with its WAL buffers, or null. */
export function readUnflushedToken(stateDir: string): Promise<Token | null> {
  return readToken(join(stateDir, "unflushed-commits"));
}

/** The last token under which pg_replica.honor_synchronous_commit has exempted a commit from quorum mode, or null. */
export function readRelaxedToken(stateDir: string): Promise<Token | null> {
  return readToken(join(stateDir, "relaxed-commits"));
}

function readToken(path: string): Promise<Token | null> {
  return readText(path)
    .then((text) => parseToken(text.trim()))
    .catch(() => null);
}
