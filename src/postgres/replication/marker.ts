/** The marker of a promotion: a comment (see the extension's SQL) and a logical message, by which standbys and clones know whose WAL they hold. */
import { formatToken } from "../../control/token.js";
import type { Token } from "../../control/types.js";
import type { Session, Statements } from "../access/types.js";
import { ServerError } from "../errors.js";

export interface Marker {
  readonly token: Token;
  readonly parent: Token | null;
  readonly node: string;
}

/** A marker is committed locally; a longer wait means that this promotion cannot open. */
const markerDeadlineMs = 10_000;

/**
 * A single statement needs one transaction and one round trip. Like all of the agent's commits, it waits only for the
 * local disk. No standby streams from here before the marker is written, so none could confirm it.
 */
const markSql = `
SELECT pg_replica._mark($1), pg_logical_emit_message(true, 'pg_replica', $2)::text AS message
WHERE NOT EXISTS (SELECT FROM pg_replica.token t WHERE (t.term, t.index) > ($3::bigint, $4::bigint))`;

/** The session must have the marker key: this is written before the server is open. */
export async function writeMarker(session: Session, marker: Marker): Promise<void> {
  return session.run(async (statements) => {
    // The cluster's first primary creates the extension up front, to keep a spurious error out of its new log.
    if (marker.parent === null) await createExtension(statements);
    await withExtension(statements, () => mark(statements, marker));
  });
}

/** Every primary but the first has the extension from its data, unless somebody dropped it while the library was off. */
export async function withExtension<T>(statements: Statements, work: () => Promise<T>): Promise<T> {
  return work().catch(async (error: unknown) => {
    if (!isMissing(error)) throw error;
    await createExtension(statements);
    return work();
  });
}

function createExtension(statements: Statements): Promise<unknown> {
  return statements.query("CREATE EXTENSION IF NOT EXISTS pg_replica", [], markerDeadlineMs);
}

const readSql = `
SELECT d.description FROM pg_description d
WHERE d.objoid = to_regprocedure('pg_replica._mark(text)') AND d.classoid = 'pg_proc'::regclass AND d.objsubid = 0`;

/** The token of the last marker that this server has written or replayed; null if there is none. */
export async function readMarker(statements: Statements): Promise<Token | null> {
  const [row] = await statements.query<{ description: string }>(readSql);
  const [, term, index] = /^token (\d+)\.(\d+) after /.exec(row?.description ?? "") ?? [];
  return term === undefined ? null : { term: Number(term), index: Number(index) };
}

async function mark(statements: Statements, marker: Marker): Promise<void> {
  const { token, parent, node } = marker;
  const content = JSON.stringify({ token, parent, node });
  const values = [markerText(marker), content, token.term, token.index];
  const written = await statements.query(markSql, values, markerDeadlineMs);
  if (written.length !== 1) {
    const message = `cannot enable writes under token ${token.term}.${token.index}: the database already contains a newer token`;
    throw new ServerError("MARKER_OUTDATED", message);
  }
}

/** Formats the text that the pg_replica.token view parses. */
function markerText({ token, parent, node }: Marker): string {
  const after = parent === null ? "none" : formatToken(parent);
  return `token ${formatToken(token)} after ${after}, node ${node}, ${new Date().toISOString()}`;
}

/** undefined_function, undefined_table, invalid_schema_name */
function isMissing(error: unknown): boolean {
  return error instanceof ServerError && ["42883", "42P01", "3F000"].includes(error.sqlState ?? "");
}
