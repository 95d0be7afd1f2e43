/** Carries out one request of a comparison on this node's server. */

import { describeError } from "../../../control/errors.js";
import { oneRow } from "../../../postgres/client/connection.js";
import type { Failure, ListedDatabase, Outcome, Relation, Request, Result, TableRead } from "../state/reads.js";
import { databasesSql, namesSql, relationsSql, type TableRow, tableQuery } from "./queries.js";
import type { Session, Sessions } from "./sessions.js";

type InDatabase = Exclude<Request, { kind: "databases" }>;

/** No further table is begun after this time. */
const requestMs = 1500;
const maxMessageLength = 300;

const renamed: Failure = { kind: "busy", message: "the database is being renamed" };
const opened: Outcome = { kind: "read", values: [], pages: 0, shape: "", names: "" };

/** @throws if the server cannot even list its databases */
export async function read(sessions: Sessions, request: Request): Promise<Result> {
  if (request.kind === "databases") return { outcomes: [opened], databases: await listDatabases(sessions) };
  const first = await readIn(sessions, request.database.name, request);
  const result = "outcomes" in first ? first : await readAgain(sessions, request, first);
  if ("outcomes" in result) return result;
  return { outcomes: "tables" in request ? request.tables.map(() => result) : [result] };
}

/** Tells a database that was dropped or renamed from one that is damaged. */
async function readAgain(sessions: Sessions, request: InDatabase, failure: Failure): Promise<Result | Failure> {
  const lookUp = async () => (await listDatabases(sessions)).find(({ oid }) => oid === request.database.oid);
  const database = await lookUp();
  if (database === undefined) return { kind: "absent" };
  if (database.name === request.database.name && failure.kind !== "damaged") return failure;
  const result = await readIn(sessions, database.name, request);
  return "outcomes" in result || (await lookUp())?.version === database.version ? result : renamed;
}

function listDatabases(sessions: Sessions): Promise<ListedDatabase[]> {
  return sessions.open(null, async ({ client }) => (await client.query<ListedDatabase>(databasesSql)).rows);
}

function readIn(sessions: Sessions, name: string, request: InDatabase): Promise<Result | Failure> {
  const use = async (session: Session): Promise<Result | Failure> => {
    if (session.databaseOid !== request.database.oid) return renamed;
    if (request.kind === "database") return { outcomes: [opened] };
    if (request.kind !== "relations") return { outcomes: await readTables(session, request.kind, request.tables) };
    const { rows } = await session.client.query<Relation>(relationsSql, [request.afterOid]);
    return { outcomes: [opened], relations: rows };
  };
  return sessions.open(name, use).catch(failureOf);
}

async function readTables(session: Session, kind: "digests" | "rows", tables: readonly TableRead[]) {
  const { client, major } = session;
  const deadlineMs = performance.now() + requestMs;
  const { rows } = await client.query<{ oid: number; name: string }>(namesSql, [tables.map(({ oid }) => oid)]);
  const names = new Map(rows.map(({ oid, name }) => [oid, name]));
  const readTable = async (table: TableRead): Promise<Outcome> => {
    const name = names.get(table.oid);
    if (name === undefined) return { kind: "absent" };
    const { text, values } = tableQuery(kind, table, name, major);
    const { isSame, ...contents } = await oneRow<TableRow>(client, text, values);
    return isSame ? { kind: "read", ...contents } : { kind: "busy", message: "the table is being renamed" };
  };
  const outcomes: Outcome[] = [];
  for (const table of tables) {
    const outcome = await readTable(table).catch(failureOf);
    outcomes.push(outcome);
    // A conflict with recovery can end the session.
    if (outcome.kind === "busy" || performance.now() > deadlineMs) break;
  }
  return outcomes;
}

/**
 * Classes XX and 58 are corruption and errors of the file system. A database whose directory is missing "does not exist" (3D000),
 * although it is still listed.
 */
function failureOf(error: unknown): Failure {
  const code = String((error as { code?: unknown } | null)?.code);
  const message = describeError(error).slice(0, maxMessageLength);
  if (/^(XX|58|3D)/.test(code)) return { kind: "damaged", message, isInternal: code === "XX000" };
  return { kind: code === "57014" ? "slow" : "busy", message };
}
