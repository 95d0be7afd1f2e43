/**
 * The marker of a promotion: a comment (see the extension's SQL) and a logical message, by which standbys and clones know
 * whose WAL they hold. While its database is being replaced, it is parked in a shared catalog (extension/fence/marker_parking.c).
 */

import { compareTokens, formatToken, type Token } from "../../control/values/token.js";
import { createExtension, markerDeadlineMs, withExtension } from "../access/extension.js";
import { identifier } from "../access/identifier.js";
import type { Session, Statements } from "../access/types.js";
import { rewindFunctions } from "../client/replication-role.js";
import { ServerError } from "../errors.js";
import { disableSubscriptionsSql } from "./subscriptions.js";

export interface Marker {
  readonly token: Token;
  readonly parent: Token | null;
  readonly node: string;
  /** True if the database may lack commits that its subscriptions have confirmed to their publishers. */
  readonly disablesSubscriptions?: boolean;
}

export interface MarkerOptions {
  /** False while some member would not find a parked marker. */
  readonly mayPark?: boolean;
  /** The replication role, which is granted the privileges that it had in a replaced database. */
  readonly replicationUser?: string | undefined;
}

export interface StoredMarker {
  readonly token: Token | null;
  readonly isParked: boolean;
}

export const parkingPlace = "pg_shdescription WHERE objoid = 0 AND classoid = 'pg_database'::regclass";

/**
 * Writes the marker in a single statement, to need only one transaction and one round trip. Like all of the agent's
 * commits, it waits only for the local disk. No standby streams from here before the marker is written, so none could
 * confirm it.
 */
const markSql = `
SELECT pg_replica._mark($1), pg_logical_emit_message(true, 'pg_replica', $2)::text AS message
WHERE NOT EXISTS (SELECT FROM pg_replica.token t WHERE (t.term, t.index) > ($3::bigint, $4::bigint))
  AND NOT EXISTS (SELECT FROM ${parkingPlace})`;

/**
 * Moves a parked marker back. Reading the view blocks a concurrent DROP EXTENSION, which would park the marker again.
 */
const unparkSql = `
WITH unparked AS (DELETE FROM ${parkingPlace})
SELECT pg_replica._mark($1), pg_logical_emit_message(true, 'pg_replica', $2)::text AS message
FROM (SELECT count(*) FROM pg_replica.token) locked`;

const parkSql = `DELETE FROM ${parkingPlace}; INSERT INTO pg_shdescription VALUES (0, 'pg_database'::regclass, $1)`;

/** Writes a promotion's marker. The session must have the marker key, because the server does not accept writes yet. */
export async function writeMarker(session: Session, marker: Marker, options: MarkerOptions = {}): Promise<void> {
  return session.run(async (statements) => {
    // No subscription starts before the server is open, and any node that has the marker has this change too.
    if (marker.disablesSubscriptions) await statements.query(disableSubscriptionsSql, [], markerDeadlineMs);
    if (statements.isInStandIn) return park(statements, marker, options);
    // The cluster's first primary creates the extension up front, to keep a spurious error out of its new log.
    if (marker.parent === null) await createExtension(statements);
    if (!(await withExtension(statements, () => mark(statements, marker)))) await unpark(statements, marker, options);
  });
}

const parkedSql = `SELECT description, true AS "isParked" FROM ${parkingPlace}`;
const readSql = `${parkedSql}
UNION ALL SELECT d.description, false FROM pg_description d
WHERE d.objoid = to_regprocedure('pg_replica._mark(text)') AND d.classoid = 'pg_proc'::regclass AND d.objsubid = 0`;

type MarkerRow = { readonly description: string; readonly isParked: boolean };

/**
 * The last marker that this server has written or replayed. A parked one takes precedence, because the new database may be
 * a copy with an old marker.
 * @throws ServerError if the database is gone and nothing is parked, as in the middle of DROP DATABASE
 */
export async function readMarker(statements: Statements): Promise<StoredMarker> {
  const rows = await statements.query<MarkerRow>(readSql);
  const parked = rows.find(({ isParked }) => isParked);
  if (parked === undefined && statements.isInStandIn) throw missingDatabase();
  return { token: tokenOf(parked ?? rows[0]), isParked: parked !== undefined };
}

function tokenOf(row: MarkerRow | undefined): Token | null {
  const [, term, index] = /^token (\d+)\.(\d+)\b/.exec(row?.description ?? "") ?? [];
  return term === undefined ? null : { term: Number(term), index: Number(index) };
}

/** @returns false if the marker is parked, or the database has a newer one */
async function mark(statements: Statements, marker: Marker): Promise<boolean> {
  const values = [markerText(marker), messageOf(marker), marker.token.term, marker.token.index];
  return (await statements.query(markSql, values, markerDeadlineMs)).length === 1;
}

async function unpark(statements: Statements, marker: Marker, { replicationUser }: MarkerOptions): Promise<void> {
  const parked = await readParked(statements);
  if (parked === null || compareTokens(parked, marker.token) > 0) throw outdated(marker);
  // Grant the privileges first, because nothing would retry this step once the marker is back.
  if (replicationUser) await grantRewindFunctions(statements, replicationUser);
  await statements.query(unparkSql, [markerText(marker), messageOf(marker)], markerDeadlineMs);
}

/**
 * Writes the marker to a shared catalog. A promotion must not wait for the database, which only a primary could create.
 */
async function park(statements: Statements, marker: Marker, { mayPark }: MarkerOptions): Promise<void> {
  const parked = await readParked(statements);
  if (parked === null && !mayPark) throw missingDatabase();
  if (parked !== null && compareTokens(parked, marker.token) > 0) throw outdated(marker);
  await statements.query(parkSql, [markerText(marker)], markerDeadlineMs);
}

async function readParked(statements: Statements): Promise<Token | null> {
  return tokenOf((await statements.query<MarkerRow>(parkedSql))[0]);
}

function messageOf({ token, parent, node }: Marker): string {
  return JSON.stringify({ token, parent, node });
}

function outdated({ token }: Marker): ServerError {
  const message = `cannot enable writes under token ${formatToken(token)}: the database already contains a newer token`;
  return new ServerError("MARKER_OUTDATED", message);
}

function missingDatabase(): ServerError {
  return new ServerError("SERVER_STATE", "the database named in pg_replica.advertise_dsn does not exist");
}

/** Formats the text that the pg_replica.token view parses. */
function markerText({ token, parent, node }: Marker): string {
  const after = parent === null ? "none" : formatToken(parent);
  return `token ${formatToken(token)} after ${after}, node ${node}, ${new Date().toISOString()}`;
}

/** As granted by `replicationRoleSql`. The last exists only before PostgreSQL 15. */
const grantedFunctions = [...rewindFunctions, "pg_switch_wal()", "pg_start_backup(text, boolean, boolean)"];

const missingGrantsSql = `
SELECT signature FROM unnest($2::text[]) signature, pg_roles r
WHERE r.rolname = $1::name AND NOT has_function_privilege(r.oid, to_regprocedure(signature), 'EXECUTE')`;

/**
 * Grants the replication role any missing privileges on functions. They belong to a database, so the role loses them
 * when the marker's database is replaced. Does nothing if the role does not exist.
 */
async function grantRewindFunctions(statements: Statements, role: string): Promise<void> {
  const lacking = await statements.query<{ signature: string }>(missingGrantsSql, [role, grantedFunctions]);
  if (lacking.length === 0) return;
  const functions = lacking.map(({ signature }) => `pg_catalog.${signature}`).join(", ");
  await statements.query(`GRANT EXECUTE ON FUNCTION ${functions} TO ${identifier(role)}`);
}
