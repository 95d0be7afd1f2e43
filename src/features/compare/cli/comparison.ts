/** One comparison: chooses the databases and tables, has them compared, and collects the results. All I/O is injected. */

import {
  type Answer,
  continuationOf,
  type Database,
  type ListedDatabase,
  type Relation,
  type Request,
} from "../state/reads.js";
import { isSameSubject, type Subject } from "../state/record.js";
import { Interruption, Nodes, type NodesOptions } from "./nodes.js";
import { decide } from "./rounds.js";
import { type Choice, choose, type Selection } from "./selection.js";
import { Table, TableScan, tablesPerRequest } from "./table-scan.js";
import { type ReportedDifference, Tally } from "./tally.js";

/** Something that was not compared, as in the JSON output. A null node, database or table means all of them. */
export interface Omission extends Subject {
  readonly node: string | null;
  readonly reason: string;
  /** True if this cannot be compared by its nature. Otherwise the comparison is incomplete. */
  readonly is_expected: boolean;
}

export interface ComparisonOptions extends Omit<NodesOptions, "onGivenUp"> {
  readonly selection: Selection;
  readonly onProgress: (database: string, doneBytes: number, totalBytes: number) => void;
  /** Is called as soon as a table or database is finished, so that an interrupted comparison loses nothing. */
  readonly onSuspect: (node: string, subject: Subject) => Promise<void>;
}

const reasons: Readonly<Partial<Record<Relation["kind"], string>>> = {
  unlogged: "unlogged tables are not replicated",
  temporary: "temporary tables are not replicated",
  foreign: "foreign tables are stored elsewhere",
  "other-method": "only PostgreSQL's own access methods can be compared",
  invalid: "invalid indexes are not read",
};
const checksumsOnly = "the pages of an extension's index are checked for damage, but not compared";
const excluded = "excluded by --exclude-table";
const dropped = "it was dropped, or is no longer replicated";
const changingRows = "some rows changed too often to be compared";
const changingPages = "some pages without rows, such as those of indexes, changed too often to be compared";
const noCommonDatabase = "no selected database could be opened on all nodes";

export class Comparison {
  readonly differences: ReportedDifference[] = [];
  readonly omissions: Omission[] = [];
  /** The tables that `selection.tables` has matched. */
  readonly selected: Subject[] = [];
  readonly excluded: Subject[] = [];
  /** The tables whose rows were not compared to the end with some standby. */
  readonly unfinishedTables: Subject[] = [];
  readonly unknownTables: Set<string>;
  unknownDatabases: readonly string[] = [];
  tableCount = 0;
  bytes = 0;
  isInterrupted = false;
  readonly #options: ComparisonOptions;
  readonly #nodes: Nodes;
  readonly #unfinished = new Set<Table>();
  #hasSharedCatalogs = false;
  /** The shared catalogs that still wait for a database which every node can open. */
  #postponed: readonly Choice[] = [];

  constructor(options: ComparisonOptions) {
    this.#options = options;
    this.unknownTables = new Set(options.selection.tables);
    this.#nodes = new Nodes({
      ...options,
      onGivenUp: (node, why) => this.#omit(node, { database: null, table: null }, why, false),
    });
  }

  /** Those that have not been given up. */
  get standbys(): readonly string[] {
    return this.#nodes.standbys;
  }

  /** True if the selection or an interruption has left some of the data out. */
  get isLimited(): boolean {
    const { databases, tables } = this.#options.selection;
    return this.isInterrupted || databases.length + tables.length + this.excluded.length > 0;
  }

  async run(): Promise<void> {
    try {
      const databases = await this.#selectDatabases();
      if (this.unknownDatabases.length > 0) return;
      await this.#compareDatabases(databases);
      for (const table of new Set(this.#postponed.map((choice) => choice.table.qualifiedName))) {
        this.#omit(null, { database: null, table }, noCommonDatabase, false);
      }
    } catch (error) {
      if (!(error instanceof Interruption)) throw error;
      this.isInterrupted = true;
      this.#omit(null, { database: null, table: null }, error.message, false);
    }
  }

  async #compareDatabases(databases: readonly ListedDatabase[]): Promise<void> {
    try {
      for (const database of databases) await this.#compareDatabase(database);
    } finally {
      await this.#nodes.overlap.finish().finally(async () => {
        // No standby counts as equal in a table that was interrupted.
        for (const { tally } of this.#unfinished) await this.#finish(tally, []);
      });
    }
  }

  async #selectDatabases(): Promise<ListedDatabase[]> {
    const nodes = this.#nodes;
    const request = { kind: "databases" } as const;
    const tally = new Tally({ database: null, table: "pg_catalog.pg_database" });
    const answers = await this.#list(request, tally).finally(() => this.#finish(tally));
    for (const node of nodes.standbys.filter((standby) => !tally.wants(standby))) {
      nodes.giveUp(node, "the databases could not be listed");
    }
    const byOid = new Map<number, ListedDatabase>();
    for (const { databases = [] } of answers) {
      for (const database of databases) if (!byOid.has(database.oid)) byOid.set(database.oid, database);
    }
    const all = [...byOid.values()];
    const wanted = this.#options.selection.databases;
    this.unknownDatabases = wanted.filter((name) => !all.some((database) => database.name === name));
    return all.filter(({ name }) => wanted.length === 0 || wanted.includes(name));
  }

  async #compareDatabase({ oid, name, nameInHex, acceptsConnections }: ListedDatabase): Promise<void> {
    const database = { oid, name, nameInHex };
    const tally = new Tally({ database: name, table: null });
    if (!acceptsConnections) {
      const isNamed = this.#options.selection.databases.length > 0;
      return this.#omit(null, tally.subject, "the database accepts no connections", !isNamed);
    }
    const relations = await this.#listRelations(database, tally).finally(() => this.#finish(tally));
    const standbys = this.#standbysOf(tally);
    if (standbys.length > 0) await this.#compareTables(database, relations, standbys);
  }

  /** Includes the relations that only a standby has. */
  async #listRelations(database: Database, tally: Tally): Promise<Relation[]> {
    const byOid = new Map<number, Relation>();
    let afterOid = 0;
    while (Number.isFinite(afterOid)) {
      const answers = await this.#list({ kind: "relations", database, afterOid }, tally);
      const lists = answers.map(({ relations = [] }) => relations);
      for (const relation of lists.flat()) if (!byOid.has(relation.oid)) byOid.set(relation.oid, relation);
      afterOid = Math.min(...lists.map((list) => continuationOf(list) ?? Number.POSITIVE_INFINITY));
    }
    return [...byOid.values()];
  }

  /** Returns the answers of the nodes that are still being compared, beginning with the primary's. The others are in the tally. */
  async #list(request: Request, tally: Tally): Promise<Answer[]> {
    const nodes = this.#nodes;
    const mayRetry = nodes.retries();
    // Once the standbys have listed the databases, they have all that was committed before the comparison began. Waiting for
    // them again in each database would multiply their lag.
    let awaitsReplay = request.kind === "databases";
    while (this.#standbysOf(tally).length > 0) {
      const primary = await nodes.askPrimary(request, awaitsReplay ? {} : undefined);
      const order = awaitsReplay ? { after: primary.position ?? undefined } : undefined;
      awaitsReplay = true;
      const answers = [primary, ...(await nodes.askStandbys(request, order, this.#standbysOf(tally))).values()];
      if (answers.every(({ outcomes }) => outcomes[0]?.kind === "read")) return answers;
      await decide(nodes, {
        parts: [request],
        requestFor: () => request,
        standbysOf: () => this.#standbysOf(tally),
        bytesOf: () => 0,
        onVerdict: (_, node, verdict) => tally.note(node, verdict),
      });
      if (await mayRetry(false)) continue;
      for (const node of this.#standbysOf(tally)) tally.note(node, { kind: "undecided", why: "it kept changing" });
    }
    return [];
  }

  async #compareTables(database: Database, relations: readonly Relation[], standbys: readonly string[]): Promise<void> {
    const { selection, onProgress } = this.#options;
    const left = this.#nodes.standbys.filter((node) => !standbys.includes(node));
    // The shared catalogs are compared once, in the first database that every node can open.
    const takesShared = !this.#hasSharedCatalogs && left.length === 0;
    this.#hasSharedCatalogs ||= takesShared;
    const chosen = choose(relations, selection);
    for (const name of chosen.flatMap(({ namedBy }) => namedBy)) this.unknownTables.delete(name);
    this.#postponed = this.#hasSharedCatalogs ? [] : chosen.filter(({ relation }) => relation.isShared);
    const waiting = chosen
      .filter(({ relation }) => takesShared || !relation.isShared)
      .filter((choice) => this.#admit(database, choice));
    let doneBytes = 0;
    const totalBytes = waiting.reduce(
      (sum, { relation }) => sum + Math.max(1, relation.pages) * relation.bytesPerPage,
      0,
    );
    const scan = new TableScan(this.#nodes, database, {
      onProgress: (bytes) => {
        doneBytes += bytes;
        this.bytes += bytes;
        onProgress(database.name, Math.min(doneBytes, totalBytes), totalBytes);
      },
      onFinished: async (table) => {
        this.#unfinished.delete(table);
        const isCompared = this.#nodes.standbys.some((node) => table.tally.isCompared(node));
        if (isCompared && table.relation.kind === "table") this.tableCount += 1;
        await this.#finish(table.tally);
      },
    });
    try {
      // A tally takes several times the memory of a choice, so it is made only when its turn comes.
      while (waiting.length > 0) await scan.run(this.#begin(database, waiting.splice(0, tablesPerRequest), left));
    } finally {
      // After an interruption, the rest are unfinished too.
      this.#begin(database, waiting, left);
    }
  }

  /** @param left the standbys that do not take part */
  #begin(database: Database, choices: readonly Choice[], left: readonly string[]): Table[] {
    return choices.map((choice) => {
      const { relation } = choice;
      const part = relation === choice.table ? null : { name: relation.qualifiedName, isIndex: isIndex(choice) };
      const table = new Table(relation, new Tally(subjectOf(database, choice), part, left));
      this.#unfinished.add(table);
      return table;
    });
  }

  /** Returns false for a relation that is not read, and lists it unless its table is listed. */
  #admit(database: Database, choice: Choice): boolean {
    const { relation, table, namedBy, isExcluded } = choice;
    const subject = subjectOf(database, choice);
    const own = { ...subject, table: relation.qualifiedName };
    const isTable = relation === table;
    if (isExcluded) {
      if (!isTable && this.excluded.some((other) => isSameSubject(other, subject))) return false;
      this.excluded.push(subject);
      this.#omit(null, own, excluded, true);
      return false;
    }
    if (relation.kind === "container" || (!isTable && reasons[table.kind] !== undefined)) return false;
    const reason = reasons[relation.kind];
    if (isIndex(choice) && relation.kind === "other-method") {
      this.#omit(null, own, checksumsOnly, true);
    } else if (reason !== undefined) {
      this.#omit(null, own, reason, namedBy.length === 0 || !isTable);
      return false;
    }
    if (isTable && namedBy.length > 0) this.selected.push(subject);
    return true;
  }

  #standbysOf(tally: Tally): string[] {
    return this.#nodes.standbys.filter((node) => tally.wants(node));
  }

  async #finish(tally: Tally, standbys = this.#nodes.standbys): Promise<void> {
    const { primary } = this.#nodes;
    const omit = (node: string | null, reason: string, isExpected: boolean) =>
      this.#omit(
        node,
        tally.subject,
        tally.relation === null ? reason : `${tally.relation.name}: ${reason}`,
        isExpected,
      );
    // A rewrite of a table replaces its TOAST table, and REINDEX CONCURRENTLY an index.
    if (tally.isGone && tally.relation === null) omit(null, dropped, true);
    for (const [node, why] of tally.undecided) omit(node, why, false);
    const isUnfinished = tally.undecided.size > 0 || standbys.length === 0;
    if (isUnfinished && !tally.relation?.isIndex) this.unfinishedTables.push(tally.subject);
    const damage = tally.commonDamage(primary);
    if (damage !== null) omit(null, `it fails on all nodes: ${damage.error}`, false);
    if (tally.errors(primary).has(primary)) omit(null, "the primary cannot read it, or its copy is damaged", false);
    const isNamed = this.#options.selection.tables.length > 0;
    for (const node of tally.uncheckedRows) this.#omit(node, tally.subject, changingRows, !isNamed);
    // A busy index always has such pages, so they make no comparison incomplete, and keep no record from being cleared.
    if (tally.hasUncheckedPages)
      this.#omit(null, { ...tally.subject, table: tally.relation?.name ?? tally.subject.table }, changingPages, true);
    const differences = tally.differences(primary, standbys);
    this.differences.push(...differences, ...(damage === null ? [] : [damage]));
    for (const node of differences[0]?.suspects ?? []) await this.#options.onSuspect(node, tally.subject);
  }

  #omit(node: string | null, subject: Subject, reason: string, isExpected: boolean): void {
    this.omissions.push({ node, ...subject, reason, is_expected: isExpected });
  }
}

function subjectOf(database: Database, { relation, table }: Choice): Subject {
  return { database: relation.isShared ? null : database.name, table: table.qualifiedName };
}

function isIndex({ relation, table }: Choice): boolean {
  return relation !== table && relation.kind !== "toast";
}
