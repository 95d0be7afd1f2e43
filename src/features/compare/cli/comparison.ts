/** One comparison: chooses the databases and tables, has them compared, and collects the results. All I/O is injected. */

import { type Answer, type Database, type ListedDatabase, type Relation, relationsPerRequest } from "../state/reads.js";
import type { Subject } from "../state/record.js";
import { Interruption, Nodes, type NodesOptions } from "./nodes.js";
import { decide } from "./rounds.js";
import { Table, TableScan } from "./table-scan.js";
import { type ReportedDifference, Tally } from "./tally.js";

/** Something that was not compared, as in the JSON output. A null node, database or table means all of them. */
export interface Omission extends Subject {
  readonly node: string | null;
  readonly reason: string;
  /** True if this cannot be compared by its nature. Otherwise the comparison is incomplete. */
  readonly is_expected: boolean;
}

/** An empty list selects everything. */
export interface Selection {
  readonly databases: readonly string[];
  readonly tables: readonly string[];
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
  sequence: "sequences run ahead on a standby",
  foreign: "foreign tables are stored elsewhere",
  "other-method": "only tables with the heap access method can be compared",
};
const dropped = "it was dropped, or is no longer replicated";
const changing = "some rows changed too often to be compared";
const noCommonDatabase = "no selected database could be opened on all nodes";

export class Comparison {
  readonly differences: ReportedDifference[] = [];
  readonly omissions: Omission[] = [];
  /** The tables that `selection.tables` has matched. */
  readonly selected: Subject[] = [];
  readonly unknownTables: Set<string>;
  unknownDatabases: readonly string[] = [];
  tableCount = 0;
  bytes = 0;
  isInterrupted = false;
  readonly #options: ComparisonOptions;
  readonly #nodes: Nodes;
  #hasSharedCatalogs = false;
  /** The shared catalogs that still wait for a database which every node can open. */
  #postponed: readonly Relation[] = [];

  constructor(options: ComparisonOptions) {
    this.#options = options;
    this.unknownTables = new Set(options.selection.tables);
    this.#nodes = new Nodes({
      ...options,
      onGivenUp: (node, why) => this.#omit(node, { database: null, table: null }, why, false),
    });
  }

  async run(): Promise<void> {
    try {
      const databases = await this.#selectDatabases();
      if (this.unknownDatabases.length > 0) return;
      for (const database of databases) await this.#compareDatabase(database);
      for (const { qualifiedName: table } of this.#postponed) {
        this.#omit(null, { database: null, table }, noCommonDatabase, false);
      }
    } catch (error) {
      if (!(error instanceof Interruption)) throw error;
      this.isInterrupted = true;
      this.#omit(null, { database: null, table: null }, error.message, false);
    }
  }

  async #selectDatabases(): Promise<ListedDatabase[]> {
    const primary = await this.#nodes.askPrimary({ kind: "databases" }, {});
    const standbys = await this.#nodes.askStandbys({ kind: "databases" }, { after: primary.position ?? undefined });
    const byOid = new Map<number, ListedDatabase>();
    for (const { databases = [] } of [primary, ...standbys.values()]) {
      for (const database of databases) if (!byOid.has(database.oid)) byOid.set(database.oid, database);
    }
    const all = [...byOid.values()];
    const wanted = this.#options.selection.databases;
    this.unknownDatabases = wanted.filter((name) => !all.some((database) => database.name === name));
    return all.filter(({ name }) => wanted.length === 0 || wanted.includes(name));
  }

  async #compareDatabase({ oid, name, acceptsConnections }: ListedDatabase): Promise<void> {
    const database = { oid, name };
    const tally = new Tally({ database: name, table: null });
    if (!acceptsConnections) {
      const isNamed = this.#options.selection.databases.length > 0;
      return this.#omit(null, tally.subject, "the database accepts no connections", !isNamed);
    }
    await decide(this.#nodes, {
      parts: [database],
      requestFor: () => ({ kind: "database", database }),
      standbysOf: () => this.#nodes.standbys,
      bytesOf: () => 0,
      onVerdict: (_, node, verdict) => tally.note(node, verdict),
    });
    await this.#finish(tally);
    const standbys = this.#nodes.standbys.filter((node) => tally.wants(node));
    const relations = standbys.length === 0 ? null : await this.#listRelations(database, standbys);
    if (relations !== null) await this.#compareTables(database, relations, standbys);
  }

  /** Includes the relations that only a standby has. Returns null if the primary cannot list its own. */
  async #listRelations(database: Database, standbys: readonly string[]): Promise<Relation[] | null> {
    const byOid = new Map<number, Relation>();
    for (const node of [this.#nodes.primary, ...standbys]) {
      const isPrimary = node === this.#nodes.primary;
      let afterOid: number | undefined = 0;
      while (afterOid !== undefined) {
        const answer = await this.#askForRelations(node, database, afterOid);
        const [outcome] = answer?.outcomes ?? [];
        if (outcome !== undefined && outcome.kind !== "read") {
          const reason = outcome.kind === "absent" ? dropped : `its tables could not be listed: ${outcome.message}`;
          const subject = { database: database.name, table: null };
          this.#omit(isPrimary ? null : node, subject, reason, outcome.kind === "absent");
          if (isPrimary) return null;
        }
        const relations: readonly Relation[] = answer?.relations ?? [];
        for (const relation of relations) if (!byOid.has(relation.oid)) byOid.set(relation.oid, relation);
        afterOid = relations.length < relationsPerRequest ? undefined : relations.at(-1)?.oid;
      }
    }
    return [...byOid.values()];
  }

  async #askForRelations(node: string, database: Database, afterOid: number): Promise<Answer | undefined> {
    const nodes = this.#nodes;
    const request = { kind: "relations", database, afterOid } as const;
    const mayRetry = nodes.retries();
    for (;;) {
      const answer =
        node === nodes.primary
          ? await nodes.askPrimary(request)
          : (await nodes.askStandbys(request, undefined, [node])).get(node);
      const kind = answer?.outcomes[0]?.kind;
      if (kind === undefined || kind === "read" || kind === "absent" || !(await mayRetry())) return answer;
    }
  }

  async #compareTables(database: Database, relations: readonly Relation[], standbys: readonly string[]): Promise<void> {
    const { selection, onProgress } = this.#options;
    const left = this.#nodes.standbys.filter((node) => !standbys.includes(node));
    // The shared catalogs are compared once, in the first database that every node can open.
    const takesShared = !this.#hasSharedCatalogs && left.length === 0;
    this.#hasSharedCatalogs ||= takesShared;
    const chosen = this.#select(relations);
    this.#postponed = this.#hasSharedCatalogs ? [] : chosen.filter(({ isShared }) => isShared);
    const tables: Table[] = [];
    for (const relation of chosen.filter(({ isShared }) => takesShared || !isShared)) {
      const subject = { database: relation.isShared ? null : database.name, table: relation.qualifiedName };
      const reason = reasons[relation.kind];
      if (reason !== undefined) this.#omit(null, subject, reason, selection.tables.length === 0);
      if (relation.kind !== "table") continue;
      if (selection.tables.length > 0) this.selected.push(subject);
      tables.push(new Table(relation, new Tally(subject, left)));
    }
    let doneBytes = 0;
    const totalBytes = tables.reduce((sum, { pages, bytesPerPage }) => sum + pages * bytesPerPage, 0);
    const unfinished = new Set(tables);
    try {
      await new TableScan(this.#nodes, database).run(tables, {
        onProgress: (bytes) => {
          doneBytes += bytes;
          this.bytes += bytes;
          onProgress(database.name, Math.min(doneBytes, totalBytes), totalBytes);
        },
        onFinished: async (table) => {
          unfinished.delete(table);
          if (this.#nodes.standbys.some((node) => table.tally.isCompared(node))) this.tableCount += 1;
          await this.#finish(table.tally);
        },
      });
    } finally {
      // No standby counts as equal in a table that was interrupted.
      for (const { tally } of unfinished) await this.#finish(tally, []);
    }
  }

  /** A partitioned or inherited table stands for its descendants too. */
  #select(relations: readonly Relation[]): readonly Relation[] {
    const wanted = this.#options.selection.tables;
    if (wanted.length === 0) return relations;
    const byOid = new Map(relations.map((relation) => [relation.oid, relation]));
    const isSelected = (relation: Relation | undefined): boolean => {
      if (relation === undefined) return false;
      const { name, schema, qualifiedName, parents } = relation;
      const matches = wanted.filter((one) => [name, `${schema}.${name}`, qualifiedName].includes(one));
      for (const match of matches) this.unknownTables.delete(match);
      return matches.length > 0 || parents.some((oid) => isSelected(byOid.get(oid)));
    };
    return relations.filter(isSelected);
  }

  async #finish(tally: Tally, standbys = this.#nodes.standbys): Promise<void> {
    if (tally.isGone) this.#omit(null, tally.subject, dropped, true);
    for (const [node, why] of tally.undecided) this.#omit(node, tally.subject, why, false);
    const isNamed = this.#options.selection.tables.length > 0;
    for (const node of tally.unchecked) this.#omit(node, tally.subject, changing, !isNamed);
    const differences = tally.differences(this.#nodes.primary, standbys);
    this.differences.push(...differences);
    for (const node of differences[0]?.suspects ?? []) await this.#options.onSuspect(node, tally.subject);
  }

  #omit(node: string | null, subject: Subject, reason: string, isExpected: boolean): void {
    this.omissions.push({ node, ...subject, reason, is_expected: isExpected });
  }
}
