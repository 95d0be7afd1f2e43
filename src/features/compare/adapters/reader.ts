/** Carries out one request of a comparison on this node's server. */

import { isUtf8 } from "node:buffer";
import type pg from "pg";
import { describeError } from "../../../control/errors.js";
import { isUnable, type Unable, unable } from "../../../control/values/unable.js";
import { oneRow } from "../../../postgres/client/connection.js";
import type {
  Contents,
  Failure,
  ListedDatabase,
  Outcome,
  Relation,
  RelationRead,
  Request,
  Result,
} from "../state/reads.js";
import { codeOf, isFault, isFaultOfRead } from "./faults.js";
import { databasesSql, pagesSql, relationsSql } from "./queries.js";
import type { Session, Sessions } from "./sessions.js";

type InDatabase = Exclude<Request, { kind: "databases" }>;
type WithBytes<T, Name extends keyof T> = Omit<T, Name> & Readonly<Record<Name, Buffer>>;

/** No further relation is begun after this time. */
const requestMs = 1500;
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
  type Row = WithBytes<Omit<ListedDatabase, "nameInHex">, "name">;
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
  type Row = WithBytes<Relation, "schema" | "name" | "qualifiedName">;
  const list = (converts: boolean) => client.query<Row>(relationsSql, [afterOid, converts]);
  // Not every name has an equivalent in UTF-8.
  const { rows } = await list(true).catch((error: unknown) => (isFault(error) ? list(false) : Promise.reject(error)));
  return rows.map((row) => ({
    ...row,
    schema: textOf(row.schema),
    name: textOf(row.name),
    qualifiedName: textOf(row.qualifiedName),
  }));
}

function textOf(name: Buffer): string {
  if (isUtf8(name)) return name.toString();
  return name.toString("latin1").replace(/[\x80-\xff]/g, (byte) => `\\x${byte.charCodeAt(0).toString(16)}`);
}

async function readRelations(client: pg.Client, kind: "digests" | "pages", relations: readonly RelationRead[]) {
  const deadlineMs = performance.now() + requestMs;
  const outcomes: Outcome[] = [];
  for (const { oid, ranges } of relations) {
    try {
      const request = [kind, oid, ...ranges.flat()].join(" ");
      const { answer, file } = await oneRow<{ answer: string; file: string }>(client, pagesSql, [request, oid]);
      const contents = JSON.parse(answer) as Partial<Contents> | null;
      outcomes.push(contents === null ? { kind: "absent" } : { ...opened, ...contents, file });
    } catch (error) {
      outcomes.push(failureOf(error));
      // The waits for many locked tables must not add up. Other obstacles, such as a conflict with recovery, can end the session.
      if (codeOf(error) === lockTimeout) await client.query("SET lock_timeout = 1");
      else if (!isFaultOfRead(error)) break;
    }
    if (performance.now() > deadlineMs) break;
  }
  return outcomes;
}

function failureOf(error: unknown): Failure {
  const message = describeError(error).slice(0, maxMessageLength);
  if (isFaultOfRead(error)) return { kind: "failed", message };
  return { kind: codeOf(error) === statementTimeout ? "slow" : "busy", message };
}
