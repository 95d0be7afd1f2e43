/** Query parameters of the health checks, with Patroni's names. */
import { parseBytes } from "../control/values/quantity.js";
import { QueryError } from "./errors.js";

export interface HealthQuery {
  /** The maximum lag of a replica, or null for no limit. */
  readonly lagBytes: number | null;
  /** The state that a replica must be in, or null for any. */
  readonly replicationState: "streaming" | "in archive recovery" | null;
  /** The position from which /readiness measures lag. Null means "apply". */
  readonly mode: "apply" | "write" | null;
  /** Tags that must have these values. */
  readonly tags: ReadonlyArray<{ readonly name: string; readonly value: string }>;
}

function parseSize(name: string, text: string): number {
  const bytes = parseBytes(text, "B");
  if (bytes !== null && Number.isSafeInteger(bytes)) return bytes;
  throw invalidValue(name, text, "a number of bytes or a size such as 10MB");
}

function invalidValue(name: string, value: string, expected: string): QueryError {
  return new QueryError(name, `invalid value for parameter "${name}": "${excerpt(value)}"; expected ${expected}`);
}

/** @throws QueryError for an unknown, repeated or invalid parameter */
export function parseHealthQuery(parameters: URLSearchParams): HealthQuery {
  const seen = new Set<string>();
  let query: HealthQuery = { lagBytes: null, replicationState: null, mode: null, tags: [] };
  for (const [name, value] of parameters) {
    if (seen.has(name)) throw new QueryError(excerpt(name), `parameter "${excerpt(name)}" is specified twice`);
    seen.add(name);
    query = { ...query, ...parseParameter(name, value, query.tags) };
  }
  return query;
}

function parseParameter(name: string, value: string, tags: HealthQuery["tags"]): Partial<HealthQuery> {
  if (name === "lag") return { lagBytes: parseSize(name, value) };
  const keyword = value.trim().toLowerCase();
  if (name === "replication_state") {
    if (keyword === "streaming" || keyword === "in archive recovery") return { replicationState: keyword };
    throw invalidValue(name, value, '"streaming" or "in archive recovery"');
  }
  if (name === "mode") {
    if (keyword === "apply" || keyword === "write") return { mode: keyword };
    throw invalidValue(name, value, '"apply" or "write"');
  }
  if (/^tag_[A-Za-z0-9_]{1,63}$/.test(name)) return { tags: [...tags, { name: name.slice(4), value }] };
  throw new QueryError(
    excerpt(name),
    `unrecognized parameter "${excerpt(name)}"; a health check takes lag, replication_state, mode and tag_NAME`,
  );
}

function excerpt(text: string): string {
  return text.length <= 40 ? text : `${text.slice(0, 40)}...`;
}
