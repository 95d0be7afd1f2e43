// What an agent accepts in a request of a comparison, and how much it answers at once.
import assert from "node:assert/strict";
import { test } from "node:test";
import { parseArgs } from "../../../../src/agent/requests/command.js";
import { read } from "../../../../src/features/compare/adapters/reader.js";
import type { Session, Sessions } from "../../../../src/features/compare/adapters/sessions.js";
import { readForComparison } from "../../../../src/features/compare/agent/commands.js";
import { continuationOf, relationsPerStatement } from "../../../../src/features/compare/state/reads.js";

const database = { oid: 5, name: "a", nameInHex: "61" };

test("a read is refused unless it consists of OIDs and page numbers", () => {
  const parse = (tables: unknown) => parseArgs(readForComparison, { request: { kind: "digests", database, tables } });
  parse([{ oid: 2 ** 32 - 1, ranges: [[0, 2 ** 32 - 1]] }]);
  const numbers = ["1", "1'", -1, 1.5, 2 ** 32, null, [1]];
  const ranges = [...numbers.map((to) => [0, to]), [0], [0, 1, "'"], "01", null];
  const reads = [
    ...numbers.map((oid) => ({ oid, ranges: [] })),
    ...ranges.map((range) => ({ oid: 1, ranges: [range] })),
    { oid: 1 },
    null,
  ];
  for (const tables of [{}, ...reads.map((one) => [one])])
    assert.throws(() => parse(tables), /invalid argument "request.tables"/, JSON.stringify(tables));
});

test("one login lists the relations of several statements, and the next continues after them", async () => {
  const list = async (count: number, afterOid: number) => {
    const query = async (_sql: string, [after]: [number]) => {
      const length = Math.min(relationsPerStatement, count - after);
      const relations = Array.from({ length }, (_, at) => ({ oid: after + at + 1 }));
      return { rows: [{ list: Buffer.from(JSON.stringify(relations)) }] };
    };
    const session = { client: { query }, databaseOid: database.oid } as unknown as Session;
    const sessions = {
      whyUnusable: async () => null,
      open: (_: Buffer, use: (one: Session) => unknown) => use(session),
    };
    const result = await read(sessions as unknown as Sessions, { kind: "relations", database, afterOid });
    assert.ok("relations" in result && result.relations !== undefined);
    return [result.relations.length, continuationOf(result.relations)];
  };
  assert.deepEqual(await list(4500, 0), [4000, 4000]);
  assert.deepEqual(await list(4500, 4000), [500, null]);
  assert.deepEqual(await list(2000, 0), [2000, 2000]);
  assert.deepEqual(await list(2000, 2000), [0, null]);
});
