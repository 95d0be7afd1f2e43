// The whole comparison, against a model of three servers.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { adviceFor } from "../../../../src/features/compare/cli/advice.js";
import { isCleared } from "../../../../src/features/compare/cli/clearing.js";
import { Comparison, type ComparisonOptions } from "../../../../src/features/compare/cli/comparison.js";
import { headlinesOf, reportOf } from "../../../../src/features/compare/cli/report.js";
import { tablesPerRequest } from "../../../../src/features/compare/cli/table-scan.js";
import {
  type Answer,
  method,
  type Order,
  type Outcome,
  type Page,
  type Relation,
  type RelationRead,
  type Reply,
  type Request,
  relationsPerStatement,
} from "../../../../src/features/compare/state/reads.js";
import {
  changedRecord,
  differenceFindings,
  type Subject,
  unnamed,
} from "../../../../src/features/compare/state/record.js";

/** From each row's address to its contents. */
type Rows = Map<number, string>;

const pages = 40;
const addressesPerPage = 2048;
const address = (page: number, line: number) => page * addressesPerPage + line;
const freshRows = (): Rows => new Map(Array.from({ length: pages }, (_, page) => [address(page, 1), "v0"]));
const orders: Subject = { database: "shop", table: "public.orders" };

const indexOid = 10;

/** Each database has one table, which has one index. Tests change the fields, at the start or in `onRequest`. */
class Server {
  rows: Rows | null = freshRows();
  /** The only page of the index. */
  index = { hash: "i0", lsn: "1" };
  indexFault = "";
  indexKind: Relation["kind"] = "index";
  /** The pages of the table that cannot be read. */
  torn: number[] = [];
  /** The number of further tables, which have the same rows and no index. */
  twins = 0;
  /** How many statements list relations for one request. Release 0.9.0 has one. */
  listings = 4;
  hasDatabase = true;
  /** All have the same contents. */
  databases = ["shop"];
  bytesPerPage = 8192;
  lagMs = 0;
  isShared = false;
  file = "";
  epoch = "1";
  fail: (table: RelationRead) => Outcome | null = () => null;
  /** The request that fails as a whole. */
  failsAt: Request["kind"] | null = null;
  refuse: Reply | null = null;

  constructor(readonly isPrimary: boolean) {}

  /** A position in the WAL is the time at which the primary was there. */
  answer(request: Request, order: Order | undefined, nowMs: number): Reply {
    const { isPrimary, epoch } = this;
    const replayedMs = Math.max(0, nowMs - this.lagMs);
    if (Number(order?.after?.lsn.slice(2)) > replayedMs) return { kind: "unable", why: "it lags", isLasting: false };
    const position = { timeline: 1, lsn: `0/${replayedMs}` };
    const answer = { kind: "answer", isPrimary, epoch, position, method } as const;
    return this.refuse ?? { ...answer, ...this.#result(request) };
  }

  #result(request: Request): Pick<Answer, "outcomes" | "databases" | "relations"> {
    const opened = { kind: "read", size: 0, file: "", digests: [], pages: [] } as const;
    const databases = this.databases.map((name, oid) => ({
      oid,
      name,
      nameInHex: "",
      acceptsConnections: true,
      version: "",
    }));
    if (request.kind === this.failsAt) return { outcomes: [{ kind: "failed", message: "a file is missing" }] };
    if (request.kind === "databases") return { outcomes: [opened], databases: this.hasDatabase ? databases : [] };
    if (!this.hasDatabase) return { outcomes: [{ kind: "absent" }] };
    if (request.kind === "relations") {
      const relation = (oid: number, name: string, kind: Relation["kind"], owner: number | null): Relation => {
        const names = { oid, schema: "public", name, qualifiedName: `public.${name}` };
        return {
          ...names,
          kind,
          owner,
          isShared: this.isShared,
          parents: [],
          pages: 1,
          bytesPerPage: this.bytesPerPage,
        };
      };
      const relations = [relation(9, "orders", "table", null), relation(indexOid, "orders_key", this.indexKind, 9)];
      for (let at = 1; at <= this.twins; at++) relations.push(relation(indexOid + at, `twin${at}`, "table", null));
      const length = this.listings * relationsPerStatement;
      const listed = relations.filter(({ oid }) => oid > request.afterOid).slice(0, length);
      return { outcomes: [opened], relations: this.rows === null ? [] : listed };
    }
    // Like a server that runs out of time, it answers for only one table.
    return { outcomes: request.tables.slice(0, 1).map((table) => this.#read(request.kind, table)) };
  }

  #read(kind: "digests" | "pages", read: RelationRead): Outcome {
    if (this.rows === null) return { kind: "absent" };
    const isIndex = read.oid === indexOid;
    const failure = isIndex ? null : this.fail(read);
    if (failure !== null) return failure;
    const pageAt = (block: number) =>
      isIndex ? { block, ...this.index, fault: this.indexFault, rows: [] } : this.#page(block);
    const ranges = read.ranges.map(([from, to]) => Array.from({ length: to - from }, (_, at) => pageAt(from + at)));
    const digests = ranges.map((range) =>
      range.some(({ fault }) => fault) ? "" : String(range.map(({ hash }) => hash)),
    );
    const size = isIndex ? 1 : Math.floor(Math.max(0, ...this.rows.keys()) / addressesPerPage) + 1;
    const contents = kind === "digests" ? { digests, pages: [] } : { digests: [], pages: ranges.flat() };
    return { kind: "read", size, file: isIndex ? "" : this.file, ...contents };
  }

  #page(block: number): Page {
    if (this.torn.includes(block)) return { block, lsn: "0", hash: "", fault: "invalid page", rows: [] };
    const own = [...(this.rows ?? [])].filter(([at]) => Math.floor(at / addressesPerPage) === block);
    const rows = own.map(([at, text]) => `${at}:${text}`).sort();
    return { block, lsn: "1", hash: `[${rows}]`, fault: "", rows };
  }
}

const everything = { databases: [], tables: [], excludedTables: [] };

type Servers = Readonly<Record<"a" | "b" | "c", Server>>;

async function compare(
  prepare: (servers: Servers) => unknown,
  onRequest: (servers: Servers, node: string, request: Request) => void = () => {},
  options: Partial<ComparisonOptions> = {},
) {
  const servers = { a: new Server(true), b: new Server(false), c: new Server(false) };
  prepare(servers);
  let nowMs = 1;
  const timers: Array<{ atMs: number; resolve: (value: null) => void }> = [];
  const suspects = new Set<string>();
  const chosen = { primary: "a", standbys: ["b", "c"], selection: everything, ...options };
  const comparison = new Comparison({
    patienceMs: 10_000,
    bytesPerSecond: 0,
    now: () => nowMs,
    sleep: (ms) => new Promise((resolve) => timers.push({ atMs: nowMs + Math.round(ms), resolve })),
    send: async (node, request, order) => {
      onRequest(servers, node, request);
      return servers[node as keyof Servers].answer(request, order, nowMs);
    },
    onProgress: () => {},
    onSuspect: async (node) => void suspects.add(node),
    ...chosen,
  });
  const ended = comparison.run().then(() => true);
  while (!(await Promise.race([ended, setImmediate(false)]))) {
    const next = timers.sort((one, other) => one.atMs - other.atMs).shift() ?? assert.fail("the comparison is stuck");
    nowMs = next.atMs;
    next.resolve(null);
  }
  const { differences, omissions, selected, excluded, bytes } = comparison;
  const report = reportOf({ primary: "a", tables: 1, bytes, differences, not_compared: omissions }, chosen.standbys);
  const clears = (node: string, subject = orders) =>
    isCleared({ ...chosen, differences, omissions, selected, excluded }, node, subject);
  const found = differences
    .filter(({ relation }) => relation === null)
    .map(({ node, table, kind }) => `${node} ${table ?? "database"} ${kind}`);
  const { isLimited, unfinishedTables } = comparison;
  const advice = adviceFor({ ...report, standbys: ["b", "c"], isLimited, unfinishedTables }).flat();
  const commands = advice.filter((line) => line.startsWith("     ")).map((line) => line.trim());
  return {
    ...report,
    advice: advice.join("\n"),
    commands,
    found,
    unfinishedTables,
    suspects: [...suspects].sort(),
    clears,
    elapsedMs: nowMs,
  };
}

test("different, missing and extra rows are counted, also beyond the end of the primary's file", async () => {
  const { differences, suspects, equal_nodes, clears } = await compare(({ c }) => {
    c.rows?.set(address(3, 1), "wrong").set(address(pages + 5, 1), "v0");
    c.rows?.delete(address(20, 1));
  });
  const counts = differences.map((one) => [one.node, one.different_rows, one.missing_rows, one.extra_rows, one.groups]);
  assert.deepEqual(counts, [["c", 1, 1, 1, [["a", "b"], ["c"]]]]);
  assert.deepEqual([suspects, equal_nodes], [["c"], ["b"]]);
  assert.deepEqual([clears("a"), clears("b"), clears("c")], [true, true, false]);
});

test("a node is the only suspect only if a majority agrees against it", async () => {
  const damage = ({ a }: Servers) => a.rows?.set(address(3, 1), "wrong");
  const outvoted = await compare(damage);
  assert.deepEqual([outvoted.suspects, outvoted.differences[0]?.groups], [["a"], [["a"], ["b", "c"]]]);
  assert.deepEqual(
    headlinesOf(outvoted).map(({ node }) => node),
    ["a"],
  );
  const pair = await compare(damage, undefined, { standbys: ["b"] });
  assert.deepEqual([pair.suspects, pair.clears("a")], [["a", "b"], false]);
  const allDiffer = await compare((servers) => [damage(servers), servers.b.rows?.delete(address(4, 1))]);
  assert.deepEqual(allDiffer.suspects, ["a", "b", "c"]);
});

const damaged = (): Outcome => ({ kind: "failed", message: "could not open file" });
const faults: ReadonlyArray<readonly [string, keyof Servers, Partial<Server>, readonly string[]]> = [
  ["a missing table", "b", { rows: null }, ["b public.orders missing"]],
  ["an extra table", "a", { rows: null }, ["b public.orders extra", "c public.orders extra"]],
  ["a missing database", "c", { hasDatabase: false }, ["c database missing"]],
  ["an extra database", "a", { hasDatabase: false }, ["b database extra", "c database extra"]],
  ["an unreadable table on a standby", "b", { fail: damaged }, ["b public.orders unreadable"]],
  ["an unreadable table on the primary", "a", { fail: damaged }, ["a public.orders unreadable"]],
  ["an unreadable page on a standby", "b", { torn: [3] }, ["b public.orders unreadable"]],
  ["an unreadable page on the primary", "a", { torn: [3] }, ["a public.orders unreadable"]],
  ["a database that a standby cannot list", "c", { failsAt: "relations" }, ["c database unreadable"]],
  ["a database that the primary cannot list", "a", { failsAt: "relations" }, ["a database unreadable"]],
  ["a standby that cannot list its databases", "b", { failsAt: "databases" }, ["b pg_catalog.pg_database unreadable"]],
  ["a primary that cannot list its databases", "a", { failsAt: "databases" }, ["a pg_catalog.pg_database unreadable"]],
  ["an outdated index on a standby", "b", { index: { hash: "old", lsn: "0" } }, []],
  ["an outdated index on the primary", "a", { index: { hash: "old", lsn: "0" } }, []],
];
for (const [what, node, fault, expected] of faults) {
  test(`${what} is found`, async () => {
    const { found, suspects, clears } = await compare((servers) => Object.assign(servers[node], fault));
    assert.deepEqual([found, suspects, clears(node)], [expected, [node], false]);
  });
}

/** Replaces the row of a page with a new version on all servers. */
function updater(page: number) {
  let version = 1;
  return (servers: Servers) => {
    version += 1;
    for (const { rows } of Object.values(servers)) {
      rows?.delete(address(page, version - 1));
      rows?.set(address(page, version), `v${version}`);
    }
  };
}

test("a row that changes between any two reads is listed, and no record of its table is cleared", async () => {
  const { result, not_compared, clears } = await compare(() => {}, updater(7));
  const listed = not_compared.map(({ node, table, is_expected }) => `${node} ${table} ${is_expected}`);
  assert.deepEqual([result, listed], ["equal", ["b public.orders true", "c public.orders true"]]);
  assert.deepEqual([clears("a"), clears("b")], [false, false]);
  const named = await compare(() => {}, updater(7), { selection: { ...everything, tables: ["orders"] } });
  assert.deepEqual([named.result, named.equal_nodes], ["incomplete", []]);
});

test("a wrong value is found although an update carries it into a new version of the row", async () => {
  let reads = 0;
  const update = updater(7);
  const { found } = await compare(
    ({ b }) => b.rows?.set(address(7, 1), "wrong"),
    (servers, node, { kind }) => {
      if (node !== "a" || kind !== "pages" || ++reads !== 2) return;
      update(servers);
      servers.b.rows?.set(address(7, 2), "still-wrong");
    },
  );
  assert.deepEqual(found, ["b public.orders rows"]);
});

test("a row that changes between any two reads hides no difference on its page", async () => {
  const { differences } = await compare(({ b }) => b.rows?.set(address(7, 2000), "extra"), updater(7));
  assert.deepEqual(
    differences.map(({ node, missing_rows, extra_rows }) => [node, missing_rows, extra_rows]),
    [["b", 0, 1]],
  );
});

test("an index page that changes and changes back around every read of a standby is listed, and blocks no clearing", async () => {
  const { result, not_compared, clears } = await compare(
    ({ b }) => Object.assign(b.index, { hash: "between" }),
    ({ a }) => {
      a.index.lsn += "1";
    },
  );
  assert.deepEqual([result, not_compared.map(({ table }) => table)], ["equal", ["public.orders_key"]]);
  assert(clears("b"));
});

test("a table that is rewritten between any two reads is neither different nor equal", async () => {
  const { result, equal_nodes } = await compare(
    ({ b }) => b.rows?.clear(),
    ({ a }) => {
      a.file += "x";
    },
  );
  assert.deepEqual([result, equal_nodes], ["incomplete", ["c"]]);
});

test("an error that names another object each time is not damage", async () => {
  let oid = 0;
  const fail = (): Outcome => ({ kind: "failed", message: `cache lookup failed for type ${oid++}` });
  assert.equal((await compare(({ b }) => Object.assign(b, { fail }))).result, "incomplete");
});

for (const [what, fault] of [
  ["page", { torn: [3] }],
  ["table", { fail: damaged }],
  ["database", { failsAt: "relations" }],
] as const) {
  test(`a ${what} that fails makes suspects only if it works on some node`, async () => {
    const failingOn = (...nodes: Array<keyof Servers>) =>
      compare((servers) => nodes.map((node) => Object.assign(servers[node], fault)));
    const everywhere = await failingOn("a", "b", "c");
    assert.deepEqual([everywhere.result, everywhere.suspects, everywhere.clears("b")], ["different", [], false]);
    const damage = everywhere.differences.map((one) => [one.kind, one.is_on_all_nodes, one.groups]);
    assert.deepEqual([damage, everywhere.commands], [[["unreadable", true, [["a", "b", "c"]]]], []]);
    assert.match(everywhere.advice, /^No compared node has a sound copy.*\n.*restore that data from a backup/);
    assert.deepEqual((await failingOn("a", "b")).suspects, ["a", "b"]);
    assert.deepEqual((await failingOn("b", "c")).suspects, ["b", "c"]);
  });
}

test("each unreadable page is judged by itself", async () => {
  const { suspects } = await compare(({ a, b, c }) => {
    [a.torn, b.torn, c.torn] = [[1, 3], [1, 30], [1]];
  });
  assert.deepEqual(suspects, ["a", "b"]);
});

test("neither of two nodes outvotes the other if their readable pages differ, even if one is damaged", async () => {
  const damage = ({ a }: Servers) => [a.torn.push(3), a.rows?.delete(address(5, 1))];
  assert.deepEqual((await compare(damage, undefined, { standbys: ["b"] })).suspects, ["a", "b"]);
});

test("a locked table makes no suspect, and is awaited only for the timeout", async () => {
  const fail = (): Outcome => ({ kind: "busy", message: "lock timeout" });
  const { result, suspects, elapsedMs } = await compare(({ a }) => Object.assign(a, { fail }));
  assert.deepEqual([result, suspects], ["incomplete", []]);
  assert(elapsedMs <= 11_000, String(elapsedMs));
});

test("an excluded table is neither read nor cleared, and neither is its index", async () => {
  const selection = { ...everything, excludedTables: ["orders"] };
  const damage = ({ b }: Servers) => Object.assign(b, { torn: [3], index: { hash: "old", lsn: "0" } });
  const { result, not_compared, clears } = await compare(damage, undefined, { selection });
  assert.deepEqual([result, not_compared.map(({ table }) => table)], ["equal", ["public.orders"]]);
  assert.deepEqual([clears("b"), clears("b", { ...orders, table: null }), clears("b", unnamed)], [false, false, false]);
});

test("shared catalogs are listed if no database can be opened on all nodes", async () => {
  const { equal_nodes, not_compared } = await compare(({ a, c }) => {
    a.isShared = true;
    c.hasDatabase = false;
  });
  assert.deepEqual([equal_nodes, not_compared.map(({ table }) => table)], [[], ["public.orders"]]);
});

test("a table that is dropped meanwhile is listed", async () => {
  const { result, not_compared } = await compare(
    () => {},
    (servers, _, { kind }) => {
      if (kind === "digests") for (const server of Object.values(servers)) server.rows = null;
    },
  );
  assert.deepEqual([result, not_compared.map(({ table }) => table)], ["equal", ["public.orders"]]);
});

test("a read that times out is divided, and still covers every row", async () => {
  const fail = ({ ranges }: RelationRead): Outcome | null => {
    const length = ranges.reduce((sum, [from, to]) => sum + to - from, 0);
    const isHeavy = ranges.some(([from, to]) => from <= 9 && to > 9);
    return isHeavy && length > 1 ? { kind: "slow", message: "timeout" } : null;
  };
  const { differences } = await compare(({ b, c }) => {
    b.fail = fail;
    for (let page = 0; page < pages; page++) c.rows?.set(address(page, 200), "extra");
  });
  assert.deepEqual(
    differences.map(({ node, extra_rows }) => [node, extra_rows]),
    [["c", pages]],
  );
});

test("a standby that stays behind is given up, and its record is not cleared", async () => {
  const refuse: Reply = { kind: "unable", why: "it lags", isLasting: false };
  const { result, equal_nodes, clears } = await compare(({ b }) => Object.assign(b, { refuse }));
  assert.deepEqual([result, equal_nodes], ["incomplete", ["c"]]);
  assert.deepEqual([clears("b"), clears("b", unnamed), clears("c", unnamed)], [false, false, true]);
});

test("commits that a failover discards are no difference", async () => {
  const { result, equal_nodes, not_compared } = await compare(
    ({ a }) => a.rows?.set(address(3, 2), "lost"),
    ({ a }, node, { kind }) => {
      if (node === "b" && kind === "pages") a.epoch = "2";
    },
  );
  assert.deepEqual([result, equal_nodes, not_compared[0]?.reason], ["incomplete", [], "the primary has changed"]);
});

test("tables beyond the first request are compared, or are unfinished after an interruption", async () => {
  const last = { database: "shop", table: `public.twin${tablesPerRequest}` };
  const prepare = (servers: Servers) => {
    for (const server of Object.values(servers)) Object.assign(server, { twins: tablesPerRequest, rows: new Map() });
    servers.c.fail = ({ oid }) => (oid === indexOid + tablesPerRequest ? damaged() : null);
  };
  const whole = await compare(prepare);
  assert.deepEqual([whole.found, whole.unfinishedTables], [[`c ${last.table} unreadable`], []]);
  const { unfinishedTables } = await compare(prepare, ({ b }, _, { kind }) => {
    if (kind === "digests") Object.assign(b, { isPrimary: true });
  });
  assert.deepEqual([unfinishedTables.length, unfinishedTables.at(-1)], [tablesPerRequest + 1, last]);
});

test("every table is compared although the nodes list different numbers of them at once", async () => {
  const twins = 2 * relationsPerStatement + 1;
  const { found } = await compare((servers) => {
    for (const server of Object.values(servers)) Object.assign(server, { twins: twins - 1, rows: new Map() });
    Object.assign(servers.c, { twins, listings: 1 });
    servers.c.fail = ({ oid }) => (oid === indexOid + twins ? damaged() : null);
  });
  assert.deepEqual(found, [`c public.twin${twins} unreadable`]);
});

/** Gives each page a request of its own, in each of five databases. */
function enlarge(servers: Servers): void {
  const databases = ["shop", "d2", "d3", "d4", "d5"];
  for (const server of Object.values(servers)) Object.assign(server, { databases, bytesPerPage: 2 ** 28 });
}

test("a standby's lag adds to the time, however many databases and parts have to wait for it", async () => {
  const lagMs = 5000;
  const lagging = await compare(
    (servers) => {
      enlarge(servers);
      servers.c.lagMs = lagMs;
      for (let page = 0; page < pages; page += 8) servers.a.rows?.set(address(page, 1), "wrong");
    },
    undefined,
    { patienceMs: 60_000 },
  );
  const counts = lagging.differences.map(({ different_rows }) => different_rows);
  assert.deepEqual([counts, lagging.suspects, lagging.not_compared], [Array(10).fill(5), ["a"], []]);
  // The list of databases, the hashes of single pages, and three rounds.
  assert(lagging.elapsedMs < 6 * lagMs, String(lagging.elapsedMs));
});

test("standbys that agree stop at the same difference, also while their parts overlap", async () => {
  const { differences, suspects } = await compare(
    (servers) => {
      enlarge(servers);
      servers.c.lagMs = 3000;
      for (let at = 0; at < 100 * pages; at++)
        servers.a.rows?.set(address(at % pages, 2 + Math.floor(at / pages)), "extra");
    },
    undefined,
    { patienceMs: 60_000 },
  );
  assert.deepEqual([suspects, differences.length], [["a"], 10]);
  assert(differences.every(({ is_partial }) => is_partial));
});

test("a standby that stops while many parts wait for it is given up once, after one timeout", async () => {
  const { equal_nodes, not_compared, differences, elapsedMs } = await compare(
    (servers) => [enlarge(servers), servers.b.rows?.clear()],
    ({ c }, _, { kind }) => {
      if (kind === "digests") c.lagMs = 1e9;
    },
    { patienceMs: 60_000 },
  );
  assert.deepEqual([equal_nodes, not_compared.map(({ node, reason }) => `${node}: ${reason}`)], [[], ["c: it lags"]]);
  assert.deepEqual(
    differences.map(({ missing_rows }) => missing_rows),
    Array(5).fill(pages),
  );
  assert(elapsedMs < 70_000, String(elapsedMs));
});

test("a table that the first pass cannot read is compared to its end while a standby lags", async () => {
  let reads = 0;
  const fail = (): Outcome | null => (reads++ === 0 ? { kind: "busy", message: "lock timeout" } : null);
  const { found } = await compare(({ b, c }) => [
    Object.assign(c, { fail, lagMs: 1000 }),
    b.rows?.delete(address(39, 1)),
  ]);
  assert.deepEqual(found, ["b public.orders rows"]);
});

test("a change of the primary ends all parts that wait for a lagging standby", async () => {
  const { result, not_compared, elapsedMs } = await compare(
    (servers) => [enlarge(servers), servers.b.rows?.clear(), Object.assign(servers.c, { lagMs: 5000 })],
    ({ a }, node, { kind }) => {
      if (node === "b" && kind === "pages") a.epoch = "2";
    },
  );
  assert.deepEqual([result, not_compared.map(({ reason }) => reason)], ["incomplete", ["the primary has changed"]]);
  assert(elapsedMs < 20_000, String(elapsedMs));
});

const loseRow = (server: Server, page = 3) => server.rows?.delete(address(page, 1));
const staleIndex = { index: { hash: "old", lsn: "0" } };
const tornIndex = { indexFault: "invalid page", index: { hash: "", lsn: "0" } };
const reclone = (...nodes: string[]) => [
  ...nodes.map((node) => `pg_replica reinit ${node} --source primary --wait`),
  "pg_replica compare",
];
const switchTo = (node: string) => `pg_replica switchover --candidate ${node}`;
const reindex = "REINDEX INDEX public.orders_key;";
const saveFirst = /^Do not query .* on the primary a\..*\n1\. Save their rows on the standbys first/;

type Outcomes = ReadonlyArray<readonly [string, (servers: Servers) => unknown, string[], RegExp, string[]?]>;
const outcomes: Outcomes = [
  ["an outvoted standby", ({ c }) => loseRow(c), reclone("c"), saveFirst],
  ["an outvoted primary", ({ a }) => loseRow(a), [switchTo("b"), ...reclone("a")], saveFirst],
  ["a missing database", ({ b }) => Object.assign(b, { hasDatabase: false }), reclone("b"), saveFirst],
  ["a missing table and its index", ({ b }) => Object.assign(b, { rows: null }), reclone("b"), saveFirst],
  ["an unreadable page on the only standby", ({ b }) => b.torn.push(3), reclone("b"), saveFirst, ["b"]],
  ["one sound node", ({ a, b }) => [a.torn.push(3), b.torn.push(3)], [switchTo("c"), ...reclone("a", "b")], saveFirst],
  ["a primary with an unreadable page", ({ a }) => a.torn.push(3), [switchTo("b"), "pg_replica compare"], /may differ/],
  ["a torn standby with the only copy of a row", ({ a, b }) => [loseRow(a), b.torn.push(9)], [], /No majority/, ["b"]],
  ["a torn primary with the only copy of a row", ({ a, b }) => [loseRow(b), a.torn.push(9)], [], /No majority/, ["b"]],
  ["a torn and outvoted standby", ({ c }) => [loseRow(c), c.torn.push(9)], reclone("c"), saveFirst],
  [
    "an index of a table that stays locked",
    ({ a }) => Object.assign(a, staleIndex, { fail: () => ({ kind: "busy", message: "lock timeout" }) }),
    [],
    /^Do not rebuild an index until its table has been compared/,
  ],
  ["two nodes that disagree", ({ a }) => loseRow(a), [], /include c, .*\n3\. No majority/, ["b"]],
  ["three nodes that disagree", ({ b, c }) => [loseRow(b), loseRow(c, 4)], [], /\n2\. No majority/],
  ["a tie beside an unreadable node", ({ b, c }) => [loseRow(b), c.torn.push(9)], [], /No majority/],
  ["other damage on each node", (all) => Object.values(all).map(({ torn }, at) => torn.push(at)), [], /No majority/],
  ["damage on all compared nodes", ({ a, b }) => [a.torn.push(3), b.torn.push(3)], [], /include c, /, ["b"]],
  ["an index that differs", ({ b }) => Object.assign(b, staleIndex), [reindex], /In database "shop"/, ["b"]],
  ["a damaged index", ({ a }) => Object.assign(a, tornIndex), [reindex], /^Rebuild/],
  [
    "an index damaged everywhere",
    (all) => Object.values(all).map((one) => Object.assign(one, tornIndex)),
    [reindex],
    /^Rebuild/,
  ],
  [
    "an index of a table that differs",
    ({ a }) => [loseRow(a), Object.assign(a, staleIndex)],
    [switchTo("b"), ...reclone("a")],
    saveFirst,
  ],
];
for (const [what, damage, expected, text, standbys = ["b", "c"]] of outcomes) {
  test(`the advice for ${what} deletes no copy on a guess`, async () => {
    const { commands, advice } = await compare(damage, undefined, { standbys });
    assert.deepEqual(commands, expected);
    assert.match(advice, text);
  });
}

test("a comparison of some tables asks for the rest before a re-clone", async () => {
  const adviceOf = async (selection: ComparisonOptions["selection"]) =>
    (await compare(({ c }) => loseRow(c), undefined, { selection })).advice;
  assert.match(
    await adviceOf({ ...everything, tables: ["orders"] }),
    /\n2\. Compare the remaining data.*\n3\. If the rows/,
  );
  assert.match(await adviceOf(everything), /\n2\. If the rows/);
});

test("an extension's index is checked for damage", async () => {
  const withFault = (fault: string) =>
    compare((servers) => {
      for (const server of Object.values(servers)) server.indexKind = "other-method";
      servers.c.indexFault = fault;
    });
  const sound = await withFault("");
  assert.deepEqual([sound.result, sound.not_compared.map(({ table }) => table)], ["equal", ["public.orders_key"]]);
  const damaged = await withFault("invalid page");
  assert.deepEqual([damaged.suspects, damaged.commands], [["c"], [reindex]]);
});

test("the rate limit spreads the reads", async () => {
  const { elapsedMs } = await compare(() => {}, undefined, { bytesPerSecond: 4 * 8192 });
  assert(elapsedMs >= 9000 && elapsedMs <= 10_000, String(elapsedMs));
});

test("a comparison clears a table that no longer exists, unless it is limited to other things", async () => {
  const gone = { database: "shop", table: "public.gone" };
  const limitedTo = (databases: string[], tables: string[]) =>
    compare(() => {}, undefined, { selection: { ...everything, databases, tables } });
  const [byDatabase, byTable] = [await limitedTo(["shop"], []), await limitedTo([], ["orders"])];
  assert.deepEqual(
    [byDatabase.clears("b", gone), byDatabase.clears("b", { ...gone, database: "other" })],
    [true, false],
  );
  assert.deepEqual(
    [byTable.clears("b"), byTable.clears("b", gone), byTable.clears("b", unnamed)],
    [true, false, false],
  );
});

test("a record that overflows stays until everything has been compared", () => {
  const many = Array.from({ length: 300 }, (_, index) => ({ database: "shop", table: `t${index}` }));
  assert.deepEqual(changedRecord(changedRecord([], many, []), [], many), [unnamed]);
  assert.deepEqual(changedRecord([orders], [orders], []), [orders]);
});

test("a doubtful database is a warning that blocks promotion, until a comparison finds a difference", () => {
  const database = { database: "shop", table: null };
  const record = [{ ...database, isDoubt: true }];
  const summary = (subjects: readonly Subject[]) =>
    differenceFindings(subjects, "b").map(({ level, blocks }) => `${level} ${blocks}`);
  assert.deepEqual(summary(record), ["warning promotion"]);
  assert.deepEqual(summary(changedRecord(record, [database], [])), ["error promotion"]);
  assert.deepEqual(summary(changedRecord(record, [{ ...database, table: "orders" }], [])), ["error promotion"]);
  assert.deepEqual(summary(changedRecord(record, [], [database])), []);
});
