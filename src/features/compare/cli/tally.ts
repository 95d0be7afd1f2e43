/** Collects the verdicts on one relation or database, and works out which nodes are wrong. No I/O. */

import type { Subject } from "../state/record.js";
import type { Clue, Fault, PartVerdict, Undecided } from "./suspicion.js";

/** As in the JSON output. */
export interface ReportedDifference extends Subject {
  readonly node: string;
  /** The index or TOAST table that differs, or null if it is the table itself. */
  readonly relation: string | null;
  readonly is_index: boolean;
  readonly kind: "rows" | "pages" | "missing" | "extra" | "unreadable";
  readonly different_rows: number;
  readonly missing_rows: number;
  readonly extra_rows: number;
  /** The pages that differ, but not in their visible rows. */
  readonly different_pages: number;
  /** The ctids of the first rows, and the numbers of the first of those pages. */
  readonly examples: readonly string[];
  readonly example_pages: readonly number[];
  readonly error: string | null;
  /** True if the rest of the relation was not compared on this node. */
  readonly is_partial: boolean;
  /** The nodes that were compared, in groups that agree. The primary's group is the first. */
  readonly groups: ReadonlyArray<readonly string[]>;
  /** The nodes on which the difference is recorded. Without a majority, these are all nodes in `groups`. */
  readonly suspects: readonly string[];
  /** True for damage that every node in `groups` has. `node` is then the primary, and there are no suspects. */
  readonly is_on_all_nodes: boolean;
}

/** Confirming a clue takes several reads, and the remedy does not depend on their number. */
const enoughClues = 1000;
const exampleCount = 5;

export class Tally {
  /** Why the relation was not completely compared, for each standby. */
  readonly undecided = new Map<string, string>();
  /** The standbys on which some rows changed too often to be compared. */
  readonly uncheckedRows = new Set<string>();
  hasUncheckedPages = false;
  isGone = false;
  /** How each standby's contents differ from the primary's. */
  readonly #contents = new Map<string, Clue[]>();
  readonly #faults: Array<Fault & { readonly node: string }> = [];
  readonly #clueCounts = new Map<string, number>();
  readonly #stopped: Set<string>;

  /** @param excluded the standbys that do not take part */
  constructor(
    readonly subject: Subject,
    readonly relation: { readonly name: string; readonly isIndex: boolean } | null = null,
    excluded: readonly string[] = [],
  ) {
    this.#stopped = new Set(excluded);
  }

  isCompared(node: string): boolean {
    return this.wants(node) || this.#clueCounts.has(node);
  }

  /** False once nothing more is to be learned from this standby. */
  wants(node: string): boolean {
    return !this.#stopped.has(node) && (this.#clueCounts.get(node) ?? 0) < enoughClues;
  }

  /** Accepts more than enough clues, so that standbys which agree end with the same ones. */
  note(node: string, verdict: PartVerdict | Undecided): void {
    if (this.#stopped.has(node)) return;
    if (verdict.kind === "undecided") {
      this.undecided.set(node, verdict.why);
      this.#stopped.add(node);
      return;
    }
    for (const clue of verdict.clues) {
      if (clue.kind === "unchecked-rows") this.uncheckedRows.add(node);
      else if (clue.kind === "unchecked-page") this.hasUncheckedPages = true;
      else if (clue.kind === "gone") this.isGone = true;
      else this.#noteDifference(node, clue);
      if (concernsWhole(clue)) this.#stopped.add(node);
    }
  }

  #noteDifference(node: string, clue: Clue): void {
    this.#clueCounts.set(node, (this.#clueCounts.get(node) ?? 0) + 1);
    if (clue.kind === "fault") this.#faults.push({ ...clue, node });
    else if (this.#contents.has(node)) this.#contents.get(node)?.push(clue);
    else this.#contents.set(node, [clue]);
  }

  /** What fails on one node and works on another is that node's fault. Returns the first error of each such node. */
  errors(primary: string): Map<string, string> {
    const working = this.#workingPlaces();
    const errors = new Map<string, string>();
    for (const fault of this.#faults.filter(({ block }) => working.has(block)).reverse()) {
      if (fault.primary !== "") errors.set(primary, fault.primary);
      if (fault.standby !== "") errors.set(fault.node, fault.standby);
    }
    return errors;
  }

  /**
   * Describes the first place that works on no node, or returns null. It makes no suspects, because a record on every node
   * would only prevent all switchovers.
   */
  commonDamage(primary: string): ReportedDifference | null {
    const working = this.#workingPlaces();
    const first = this.#faults.find(({ block }) => !working.has(block));
    if (first === undefined) return null;
    const standbys = this.#faults.filter(({ block }) => block === first.block).map(({ node }) => node);
    return {
      node: primary,
      ...this.#place(),
      ...detailsOf([], first.primary),
      is_partial: true,
      groups: [[primary, ...standbys.sort()]],
      suspects: [],
      is_on_all_nodes: true,
    };
  }

  #workingPlaces(): Set<number | null> {
    return new Set(this.#faults.filter(({ primary, standby }) => !primary || !standby).map(({ block }) => block));
  }

  /** @param standbys those that were compared until the end */
  differences(primary: string, standbys: readonly string[]): ReportedDifference[] {
    const errors = this.errors(primary);
    const agreeing = standbys.filter((node) => !this.#stopped.has(node) && !this.#contents.has(node));
    const byContents = new Map<string, string[]>([["", [primary, ...agreeing]]]);
    for (const [node, clues] of this.#contents) {
      const key = String(clues.map((clue) => JSON.stringify(clue)).sort());
      byContents.getOrInsert(key, []).push(node);
    }
    const votes = [...byContents.values()].map((group) => group.filter((node) => !errors.has(node)));
    // A node with an error has no vote, unless readable pages differ too. For example, a standby with one torn page may
    // still be the only node that has the rows of another page.
    const voters = votes.flat().length + (this.#contents.size > 0 ? errors.size : 0);
    const trusted = votes.find((group) => 2 * group.length > voters) ?? [];
    const groups = [...votes.filter((group) => group.length > 0), ...[...errors.keys()].sort().map((node) => [node])];
    groups.sort((a, b) => Number(b.includes(primary)) - Number(a.includes(primary)));
    const suspects = groups.flat().filter((node) => !trusted.includes(node));
    const different = groups.flat().filter((node) => errors.has(node) || this.#contents.has(node));
    return different.map((node) => ({
      node,
      ...this.#place(),
      ...detailsOf(this.#contents.get(node) ?? [], errors.get(node) ?? null),
      is_partial: node === primary || !this.wants(node),
      groups,
      suspects,
      is_on_all_nodes: false,
    }));
  }

  #place() {
    return { ...this.subject, relation: this.relation?.name ?? null, is_index: this.relation?.isIndex ?? false };
  }
}

function concernsWhole(clue: Clue): boolean {
  return clue.kind === "fault" ? clue.block === null : ["missing", "extra", "gone"].includes(clue.kind);
}

/** A row is different if both nodes have one at the same address. */
function detailsOf(clues: readonly Clue[], error: string | null) {
  const addressesOf = (kind: Clue["kind"]) =>
    new Set(clues.flatMap((clue) => (clue.kind === kind && "row" in clue ? clue.row.replace(/:.*/, "") : [])));
  const [missing, extra] = [addressesOf("missing-row"), addressesOf("extra-row")];
  const different = missing.intersection(extra).size;
  const pages = clues.flatMap((clue) => (clue.kind === "page" ? clue.block : []));
  const whole = (["missing", "extra"] as const).find((kind) => clues.some((clue) => clue.kind === kind));
  const withoutRows = error === null ? "pages" : "unreadable";
  const kind: ReportedDifference["kind"] = whole ?? (missing.size + extra.size > 0 ? "rows" : withoutRows);
  return {
    kind,
    different_rows: different,
    missing_rows: missing.size - different,
    extra_rows: extra.size - different,
    different_pages: pages.length,
    examples: [...new Set([...missing, ...extra])].slice(0, exampleCount),
    example_pages: pages.slice(0, exampleCount),
    error,
  };
}
