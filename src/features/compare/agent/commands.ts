/** The commands with which `pg_replica compare` reads each node and records its result there. */

import * as v from "valibot";
import { CommandError } from "../../../agent/errors.js";
import { command } from "../../../agent/requests/command.js";
import { nodeArg, outline } from "../../../agent/requests/schemas.js";
import type { Order, Reply, Request } from "../state/reads.js";
import type { Subject } from "../state/record.js";

export interface ComparedNode {
  read(request: Request, order: Order | undefined): Promise<Reply>;
  changeRecord(add: readonly Subject[], clear: readonly Subject[]): Promise<readonly Subject[]>;
}

function withServer(node: ComparedNode | null): ComparedNode {
  if (node !== null) return node;
  throw new CommandError("no-server", "the node's server is not running");
}

const upTo = (max: number) => v.pipe(v.number(), v.safeInteger(), v.minValue(0), v.maxValue(max));
const list = <S extends v.GenericSchema>(item: S) => v.pipe(v.array(item), v.readonly());
const oid = upTo(2 ** 32 - 1);
const block = upTo(2 ** 32 - 1);
const database = v.object({ oid, name: v.string(), nameInHex: v.pipe(v.string(), v.regex(/^([0-9a-f]{2})+$/)) });

const request: v.GenericSchema<Request> = v.variant("kind", [
  v.object({ kind: v.literal("databases") }),
  v.object({ kind: v.literal("relations"), database, afterOid: oid }),
  v.object({
    kind: v.picklist(["digests", "pages"]),
    database,
    tables: list(v.object({ oid, ranges: list(v.tuple([block, block])) })),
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
