/** Carries out one request of a comparison on this node's server. */

import { isUtf8 } from "node:buffer";
import type pg from "pg";
import { describeError } from "../../../control/errors.js";
import { isUnable, type Unable, unable } from "../../../control/values/unable.js";
import { oneRow } from "../../../postgres/client/connection.js";
import {
  type Contents,
  continuationOf,
  type Failure,
  type ListedDatabase,
  type Outcome,
  type Relation,
  type RelationRead,
  type Request,
  type Result,
} from "../state/reads.js";
import { codeOf, isFault, isFaultOfRead } from "./faults.js";
import { batchSql, databasesSql, pagesSql, relationsSql } from "./queries.js";
import type { Session, Sessions } from "./sessions.js";

type InDatabase = Exclude<Request, { kind: "databases" }>;

/** No further relation is begun after this time. */
const requestMs = 1500;
/** Up to this size, a statement of its own would be a notable part of the cost of a read. */
const smallPages = 128;
/** A login costs more than listing the relations of one statement. The limit keeps an answer small. */
const listingsPerRequest = 4;
const maxMessageLength = 300;
const lockTimeout = "55P03";
const statementTimeout = "57014";

const renamed: Failure = { kind: "busy", message: "the database is being renamed" };
const demoted: Failure = { kind: "busy", message: "the role is no longer a superuser" };
const opened: Contents = { kind: "read", size: 0, file: "", digests: [], pages: [] };

/**
 * Resolves with the reason if this server cannot be compared at all.
 * @throws if it cannot list its databases at present
 */
export async function read(sessions: Sessions, request: Request): Promise<Result | Unable> {
  const result = await readOrFail(sessions, request).catch((error: unknown) => {
    if (!isFault(error)) throw error;
    return failureOf(error);
  });
  if (isUnable(result)) return result;
  const hasFailed = ("outcomes" in result ? result.outcomes : [result]).some(({ kind }) => kind === "failed");
  const answer = hasFailed && (await sessions.hasLostPrivileges()) ? demoted : result;
  if ("outcomes" in answer) return answer;
  return { outcomes: "tables" in request ? request.tables.map(() => answer) : [answer] };
}

async function readOrFail(sessions: Sessions, request: Request): Promise<Result | Failure | Unable> {
  const obstacle = await sessions.whyUnusable();
  if (obstacle !== null) return unable(obstacle);
  if (request.kind === "databases") return { outcomes: [opened], databases: await listDatabases(sessions) };
  const first = await readIn(sessions, request.database.nameInHex, request);
  return "outcomes" in first ? first : readAgain(sessions, request, first);
}

/** Tells a database that was dropped or renamed from one that is damaged. */
async function readAgain(sessions: Sessions, request: InDatabase, failure: Failure): Promise<Result | Failure> {
  const lookUp = async () => (await listDatabases(sessions)).find(({ oid }) => oid === request.database.oid);
  const database = await lookUp();
  if (database === undefined) return { kind: "absent" };
  if (database.nameInHex === request.database.nameInHex && failure.kind !== "failed") return failure;
  const result = await readIn(sessions, database.nameInHex, request);
  return "outcomes" in result || (await lookUp())?.version === database.version ? result : renamed;
}

async function listDatabases(sessions: Sessions): Promise<ListedDatabase[]> {
  type Row = Omit<ListedDatabase, "name" | "nameInHex"> & { name: Buffer };
  const { rows } = await sessions.openAny(({ client }) => client.query<Row>(databasesSql));
  return rows.map((row) => ({ ...row, name: textOf(row.name), nameInHex: row.name.toString("hex") }));
}

function readIn(sessions: Sessions, nameInHex: string, request: InDatabase): Promise<Result | Failure> {
  const use = async ({ client, databaseOid }: Session): Promise<Result | Failure> => {
    if (databaseOid !== request.database.oid) return renamed;
    if (request.kind !== "relations") return { outcomes: await readRelations(client, request.kind, request.tables) };
    return { outcomes: [opened], relations: await listRelations(client, request.afterOid) };
  };
  return sessions.open(Buffer.from(nameInHex, "hex"), use).catch(failureOf);
}

async function listRelations(client: pg.Client, afterOid: number): Promise<Relation[]> {
  const deadlineMs = performance.now() + requestMs;
  const lists: Relation[][] = [];
  for (let next: number | null = afterOid; next !== null && lists.length < listingsPerRequest;) {
    const list = await listOnce(client, next);
    lists.push(list);
    next = performance.now() > deadlineMs ? null : continuationOf(list);
  }
  return lists.flat();
}

async function listOnce(client: pg.Client, afterOid: number): Promise<Relation[]> {
  const ask = (converts: boolean) => oneRow<{ list: Buffer }>(client, relationsSql, [afterOid, converts]);
  // Not every name has an equivalent in UTF-8.
  const { list } = await ask(true).catch((error: unknown) => (isFault(error) ? ask(false) : Promise.reject(error)));
  if (isUtf8(list)) return JSON.parse(list.toString());
  return JSON.parse(list.toString("latin1"), (_, value) =>
    typeof value === "string" ? textOf(Buffer.from(value, "latin1")) : value,
  );
}

function textOf(name: Buffer): string {
  if (isUtf8(name)) return name.toString();
  return name.toString("latin1").replace(/[\x80-\xff]/g, (byte) => `\\x${byte.charCodeAt(0).toString(16)}`);
}

async function readRelations(client: pg.Client, kind: "digests" | "pages", relations: readonly RelationRead[]) {
  const deadlineMs = performance.now() + requestMs;
  const outcomes: Outcome[] = [];
  let mayBatch = kind === "digests";
  while (outcomes.length < relations.length) {
    const rest = relations.slice(outcomes.length);
    try {
      const small = mayBatch ? leadingSmall(rest) : [];
      if (small.length > 1) {
        const batch = await readBatch(client, small);
        outcomes.push(...batch);
        mayBatch = batch.length > 0;
      } else {
        outcomes.push(await readOne(client, kind, rest[0] as RelationRead));
      }
    } catch (error) {
      outcomes.push(failureOf(error));
      // The waits for many locked tables must not add up. Other obstacles, such as a conflict with recovery, can end the session.
      if (codeOf(error) === lockTimeout) await client.query("SET lock_timeout = 1");
      else if (!isFaultOfRead(error)) break;
    }
    if (outcomes.length > 0 && performance.now() > deadlineMs) break;
  }
  return outcomes;
}

function leadingSmall(relations: readonly RelationRead[]): readonly RelationRead[] {
  const end = relations.findIndex(({ ranges }) => ranges.reduce((sum, [from, to]) => sum + to - from, 0) > smallPages);
  return end < 0 ? relations : relations.slice(0, end);
}

async function readOne(client: pg.Client, kind: "digests" | "pages", { oid, ranges }: RelationRead): Promise<Outcome> {
  const request = [kind, oid, ...ranges.flat()].join(" ");
  const { answer, file } = await oneRow<{ answer: string; file: string }>(client, pagesSql, [request, oid]);
  const contents = JSON.parse(answer) as Partial<Contents> | null;
  return outcomeOf(contents && { ...contents, file });
}

/**
 * Returns the digests of the first relations. Returns none if the relations must be read one by one: an error does not say which
 * of them has caused it, and a server that still runs the library of release 0.9.0 knows no batches.
 */
async function readBatch(client: pg.Client, relations: readonly RelationRead[]): Promise<Outcome[]> {
  try {
    const results = (await client.query(batchSql(relations))) as unknown as Array<pg.QueryResult<{ answer: string }>>;
    return (JSON.parse(results[1]?.rows[0]?.answer || "[]") as Array<Partial<Contents> | null>).map(outcomeOf);
  } catch (error) {
    if (isFaultOfRead(error) || codeOf(error) === lockTimeout || codeOf(error) === statementTimeout) return [];
    throw error;
  }
}

function outcomeOf(contents: Partial<Contents> | null): Outcome {
  return contents === null ? { kind: "absent" } : { ...opened, ...contents };
}

function failureOf(error: unknown): Failure {
  const message = describeError(error).slice(0, maxMessageLength);
  if (isFaultOfRead(error)) return { kind: "failed", message };
  return { kind: codeOf(error) === statementTimeout ? "slow" : "busy", message };
}
