/**
 * Compares the relations of one database. All nodes first hash the same ranges of pages at the same time, which settles whatever
 * nobody is writing. The ranges that do not match are hashed page by page, and the pages that still do not match are decided in rounds.
 * Those later steps wait for the standbys' replay, so they are jobs that can overlap (overlap.ts).
 */

import type { Answer, Database, Outcome, Range, Relation } from "../state/reads.js";
import type { Nodes } from "./nodes.js";
import { decide } from "./rounds.js";
import type { Tally } from "./tally.js";

/** What one statement reads, and with that how long it keeps its snapshot and its lock. */
const statementBytes = 16 * 1024 * 1024;
const requestBytes = 16 * statementBytes;
/** Each request logs in, which costs as much as reading hundreds of small tables. An agent accepts requests of up to 256 kB. */
export const tablesPerRequest = 4000;
const pagesPerDigest = 16;
/** These two limit the size of requests and answers. */
const digestsPerRequest = 2048;
const pagesPerRound = 64;
/** Into how many parts a read is divided after it has timed out. */
const divisor = 8;

/** A table, an index or a sequence, while it is being compared. */
export class Table {
  readonly bytesPerPage: number;
  /** The first page that has not been begun. */
  nextPage = 0;
  /** The size of the largest copy when it was first read. Even an empty table is read, because its file may be missing. */
  pages: number;
  pagesPerRead: number;
  /** The number of jobs that work on it, including the first pass. */
  users = 0;
  readonly #measuredOn = new Set<string>();

  constructor(
    readonly relation: Relation,
    readonly tally: Tally,
  ) {
    this.pages = Math.max(1, relation.pages);
    this.bytesPerPage = relation.bytesPerPage;
    this.pagesPerRead = Math.ceil(statementBytes / this.bytesPerPage);
  }

  measured(node: string, pages: number): void {
    if (!this.#measuredOn.has(node)) this.pages = Math.max(this.pages, pages);
    this.#measuredOn.add(node);
  }
}

/** What one statement reads. */
interface Piece {
  readonly table: Table;
  readonly ranges: readonly Range[];
}

/** The result of hashing some pieces once on each node. */
interface Reading {
  /** The ranges that have a fault, or whose digests differ, which on a busy table proves nothing. */
  readonly mismatches: readonly Piece[];
  /** The parts of the pieces that took too long. */
  readonly divided: readonly Piece[];
  readonly failed: ReadonlyArray<{ readonly piece: Piece; readonly outcomes: ReadonlyMap<string, Outcome> }>;
}

export interface ScanEvents {
  onProgress(bytes: number): void;
  onFinished(table: Table): Promise<void>;
}

export class TableScan {
  constructor(
    readonly nodes: Nodes,
    readonly database: Database,
    readonly events: ScanEvents,
  ) {}

  /** Resolves after the first pass. While a standby lags, some tables are finished later, by `nodes.overlap`. @throws Interruption */
  async run(tables: readonly Table[]): Promise<void> {
    const waiting = [...tables].reverse();
    for (const table of tables) table.users += 1;
    while (waiting.length > 0) {
      const { begun, pieces } = this.#nextBatch(waiting);
      const reading = await this.#read(pieces, false);
      await this.#startJob(pieces, () => this.#recheck(reading));
      this.events.onProgress(total(pieces, bytesOf));
      for (const table of begun.reverse()) {
        if (this.#hasUnreadPages(table)) waiting.push(table);
        else await this.#release(table);
      }
    }
  }

  #startJob(pieces: readonly Piece[], job: () => Promise<void>): Promise<void> {
    const tables = new Set(pieces.map(({ table }) => table));
    for (const table of tables) table.users += 1;
    return this.nodes.overlap.start(async () => {
      await job();
      for (const table of tables) await this.#release(table);
    });
  }

  async #release(table: Table): Promise<void> {
    table.users -= 1;
    if (table.users > 0) return;
    // If the first pass could not read a table, only a job has learned its size.
    await (this.#hasUnreadPages(table) ? this.run([table]) : this.events.onFinished(table));
  }

  #hasUnreadPages(table: Table): boolean {
    return table.nextPage < table.pages && this.#standbysOf(table).length > 0;
  }

  #nextBatch(waiting: Table[]): { begun: Table[]; pieces: Piece[] } {
    const begun: Table[] = [];
    const pieces: Piece[] = [];
    let room = Math.min(requestBytes, this.nodes.bytesPerSecond || requestBytes);
    while (room > 0 && waiting.length > 0 && begun.length < tablesPerRequest) {
      const table = waiting.pop() as Table;
      begun.push(table);
      while (room > 0 && table.nextPage < table.pages) {
        const pages = Math.min(table.pagesPerRead, table.pages - table.nextPage, Math.ceil(room / table.bytesPerPage));
        pieces.push({ table, ranges: sliced([table.nextPage, table.nextPage + pages], pagesPerDigest) });
        table.nextPage += pages;
        room -= pages * table.bytesPerPage;
      }
    }
    return { begun, pieces };
  }

  async #recheck(first: Reading): Promise<void> {
    const byPage = (await this.#allMismatches(first, false)).map(({ table, ranges }) => ({
      table,
      ranges: ranges.flatMap((range) => sliced(range, 1)),
    }));
    for (const batch of batches(byPage, digestsPerRequest)) {
      await this.#startJob(batch, async () => {
        const pages = await this.#allMismatches(await this.#read(batch, true), true);
        for (const part of batches(pages, pagesPerRound)) await this.#startJob(part, () => this.#decide(part, "pages"));
      });
    }
  }

  /** Repeats what a reading has left unread, until it is read or given up. */
  async #allMismatches(first: Reading, awaitsReplay: boolean): Promise<Piece[]> {
    const all: Piece[] = [];
    const mayRetry = this.nodes.retries();
    for (let reading = first; ;) {
      const { mismatches, divided, failed } = reading;
      all.push(...mismatches);
      const unread = failed.map(({ piece }) => piece);
      await this.#decide(unread, "digests");
      if (this.#wanted(unread).length > 0 && !(await mayRetry(false))) {
        for (const { piece, outcomes } of failed) this.#abandon(piece.table, outcomes);
      }
      const open = this.#wanted([...divided, ...unread]);
      if (open.length === 0) return all;
      reading = await this.#read(open, awaitsReplay);
    }
  }

  /** @param awaitsReplay makes the standbys read after the primary, so that their lag causes no mismatch */
  async #read(all: readonly Piece[], awaitsReplay: boolean): Promise<Reading> {
    const mismatches: Piece[] = [];
    const divided: Piece[] = [];
    const failed: Array<Reading["failed"][number]> = [];
    const pieces = this.#wanted(all);
    if (pieces.length === 0) return { mismatches, divided, failed };
    const answers = await this.#readDigests(pieces, awaitsReplay);
    for (const [index, piece] of pieces.entries()) {
      const readers = [this.nodes.primary, ...this.#standbysOf(piece.table)];
      const outcomes = new Map(readers.map((node) => [node, answers.get(node)?.outcomes[index] as Outcome]));
      const results = [...outcomes.values()];
      for (const [node, outcome] of outcomes) if (outcome.kind === "read") piece.table.measured(node, outcome.size);
      const values = results.flatMap((outcome) => (outcome.kind === "read" ? [outcome.digests] : []));
      if (values.length === results.length) {
        const ranges = piece.ranges.filter((_, at) => values.some((own) => !own[at] || own[at] !== values[0]?.[at]));
        if (ranges.length > 0) mismatches.push({ table: piece.table, ranges });
      } else if (results.some(({ kind }) => kind === "slow") && total(piece.ranges, lengthOf) > 1) {
        divided.push(...divide(piece));
      } else {
        failed.push({ piece, outcomes });
      }
    }
    return { mismatches, divided, failed };
  }

  async #readDigests(pieces: readonly Piece[], awaitsReplay: boolean): Promise<Map<string, Answer>> {
    const { nodes } = this;
    const request = this.#request("digests", pieces);
    const among = pieces.flatMap(({ table }) => this.#standbysOf(table));
    await nodes.pace(total(pieces, bytesOf));
    const first = nodes.askPrimary(request, awaitsReplay ? {} : undefined);
    const order = awaitsReplay ? { after: (await first).position ?? undefined } : undefined;
    const [primary, standbys] = await Promise.all([first, nodes.askStandbys(request, order, among)]);
    return standbys.set(nodes.primary, primary);
  }

  /** With digests, this decides only whether the pieces exist and can be read. */
  async #decide(pieces: readonly Piece[], kind: "digests" | "pages"): Promise<void> {
    const parts = this.#wanted(pieces);
    if (parts.length === 0) return;
    await decide(this.nodes, {
      parts,
      requestFor: (open) => this.#request(kind, open),
      standbysOf: ({ table }) => this.#standbysOf(table),
      bytesOf,
      onVerdict: ({ table }, node, verdict) => table.tally.note(node, verdict),
    });
  }

  /** Gives up the table on the standbys that have failed to read it, or on all of them if the primary has. */
  #abandon(table: Table, outcomes: ReadonlyMap<string, Outcome>): void {
    for (const node of this.#standbysOf(table)) {
      const failure = [outcomes.get(node), outcomes.get(this.nodes.primary)].find(
        (outcome) => outcome?.kind !== "read",
      );
      if (failure === undefined) continue;
      table.tally.note(node, { kind: "undecided", why: "message" in failure ? failure.message : "it kept changing" });
    }
  }

  #request(kind: "digests" | "pages", pieces: readonly Piece[]) {
    const tables = pieces.map(({ table, ranges }) => ({ oid: table.relation.oid, ranges }));
    return { kind, database: this.database, tables };
  }

  #standbysOf({ tally }: Table): string[] {
    return this.nodes.standbys.filter((node) => tally.wants(node));
  }

  #wanted(pieces: readonly Piece[]): Piece[] {
    return pieces.filter(({ table }) => this.#standbysOf(table).length > 0);
  }
}

function total<T>(items: readonly T[], amountOf: (item: T) => number): number {
  return items.reduce((sum, item) => sum + amountOf(item), 0);
}

function lengthOf([from, to]: Range): number {
  return to - from;
}

function bytesOf({ table, ranges }: Piece): number {
  return total(ranges, lengthOf) * table.bytesPerPage;
}

function sliced([from, to]: Range, length: number): Range[] {
  const starts = Array.from({ length: Math.ceil((to - from) / length) }, (_, index) => from + index * length);
  return starts.map((start) => [start, Math.min(start + length, to)]);
}

/** Divides a piece that took too long. The table's later pieces are as small. */
function divide({ table, ranges }: Piece): Piece[] {
  const length = Math.ceil(total(ranges, lengthOf) / divisor);
  table.pagesPerRead = Math.min(table.pagesPerRead, length);
  const slices = ranges.flatMap((range) => sliced(range, length));
  return batches([{ table, ranges: slices }], Math.ceil(slices.length / divisor)).flat();
}

/** Groups the pieces so that no group has more than `limit` ranges. */
function batches(pieces: readonly Piece[], limit: number): Piece[][] {
  const groups: Piece[][] = [];
  let room = 0;
  for (const { table, ranges } of pieces) {
    for (let at = 0; at < ranges.length;) {
      if (room === 0) {
        groups.push([]);
        room = limit;
      }
      const taken = ranges.slice(at, at + room);
      groups.at(-1)?.push({ table, ranges: taken });
      at += taken.length;
      room -= taken.length;
    }
  }
  return groups;
}
