/** The commands with which `pg_replica compare` reads each node and records its result there. */

import * as v from "valibot";
import { CommandError } from "../../../agent/errors.js";
import { command } from "../../../agent/requests/command.js";
import { nodeArg, outline } from "../../../agent/requests/schemas.js";
import type { Order, RelationRead, Reply, Request } from "../state/reads.js";
import type { Subject } from "../state/record.js";

export interface ComparedNode {
  read(request: Request, order: Order | undefined): Promise<Reply>;
  changeRecord(add: readonly Subject[], clear: readonly Subject[]): Promise<readonly Subject[]>;
}

function withServer(node: ComparedNode | null): ComparedNode {
  if (node !== null) return node;
  throw new CommandError("no-server", "the node's server is not running");
}

const isUint32 = (value: unknown) => typeof value === "number" && value >>> 0 === value;
const isRange = (value: unknown) => Array.isArray(value) && value.length === 2 && value.every(isUint32);

/** These numbers become part of a statement. A request has thousands of reads, for which a nested schema would take far longer. */
function isRelationRead(value: unknown): boolean {
  const { oid, ranges } = (value ?? {}) as { oid?: unknown; ranges?: unknown };
  return isUint32(oid) && Array.isArray(ranges) && ranges.every(isRange);
}

const oid = v.custom<number>(isUint32);
const database = v.object({ oid, name: v.string(), nameInHex: v.pipe(v.string(), v.regex(/^([0-9a-f]{2})+$/)) });

const request: v.GenericSchema<Request> = v.variant("kind", [
  v.object({ kind: v.literal("databases") }),
  v.object({ kind: v.literal("relations"), database, afterOid: oid }),
  v.object({
    kind: v.picklist(["digests", "pages"]),
    database,
    tables: v.custom<readonly RelationRead[]>((value) => Array.isArray(value) && value.every(isRelationRead)),
  }),
]);

const lsn = v.pipe(v.string(), v.regex(/^[0-9A-F]{1,8}\/[0-9A-F]{1,8}$/i));
const order: v.GenericSchema<Order> = v.object({ after: v.optional(v.object({ timeline: oid, lsn })) });

/** A hash can reveal a row that has few possible values, so this is for administrators. */
export const readForComparison = command({
  args: v.object({ node: nodeArg, method: v.optional(v.string()), request, order: v.optional(order) }),
  result: outline<Reply>(v.object({ kind: v.picklist(["answer", "unable"]) })),
  permission: "admin",
  runsOn: "namedNode",
  run: (_context, args, node: ComparedNode | null) => withServer(node).read(args.request, args.order),
});

const subjects: v.GenericSchema<readonly Subject[]> = v.array(
  v.object({ database: v.nullable(v.string()), table: v.nullable(v.string()) }),
);

/** Returns the node's record after the change. */
export const recordDifferences = command({
  args: v.object({ node: nodeArg, add: subjects, clear: subjects }),
  result: subjects,
  permission: "admin",
  runsOn: "namedNode",
  run: (_context, { add, clear }, node: ComparedNode | null) => withServer(node).changeRecord(add, clear),
});
