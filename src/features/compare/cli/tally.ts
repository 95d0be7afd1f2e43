/** Collects the verdicts on one table or database, and works out which nodes agree. No I/O. */

import type { Subject } from "../state/record.js";
import { type Difference, isDifference, type Undecided, type Verdict } from "./suspicion.js";

/** As in the JSON output. */
export interface ReportedDifference extends Subject {
  readonly node: string;
  readonly kind: "rows" | "missing" | "extra" | "unreadable";
  readonly different_rows: number;
  readonly missing_rows: number;
  readonly extra_rows: number;
  /** The ctids of the first rows. */
  readonly examples: readonly string[];
  readonly error: string | null;
  /** True if the rest of the table was not compared on this node. */
  readonly is_partial: boolean;
  /** The nodes that were compared, in groups that agree. The primary's group is the first. */
  readonly groups: ReadonlyArray<readonly string[]>;
  /** The nodes on which the difference is recorded. */
  readonly suspects: readonly string[];
}

/** Confirming rows takes several reads, and the remedy does not depend on their number. */
const enoughRows = 1000;
const exampleCount = 5;

export class Tally {
  /** Why the table was not completely compared, for each standby. */
  readonly undecided = new Map<string, string>();
  /** The standbys on which some rows changed too often to be compared. */
  readonly unchecked = new Set<string>();
  isGone = false;
  readonly #differences = new Map<string, Difference>();
  readonly #stopped: Set<string>;
  #primaryError: string | null = null;

  /** @param excluded the standbys that do not take part */
  constructor(
    readonly subject: Subject,
    excluded: readonly string[] = [],
  ) {
    this.#stopped = new Set(excluded);
  }

  isCompared(node: string): boolean {
    return this.wants(node) || this.#differences.has(node);
  }

  /** False once nothing more is to be learned from this standby. */
  wants(node: string): boolean {
    return !this.#stopped.has(node);
  }

  note(node: string, verdict: Verdict | Undecided): void {
    if (verdict.kind === "equal" || !this.wants(node)) return;
    if (verdict.kind === "unchecked") {
      this.unchecked.add(node);
      return;
    }
    if (verdict.kind === "gone") this.isGone = true;
    if (verdict.kind === "undecided") this.undecided.set(node, verdict.why);
    if (verdict.kind === "primary-unreadable") {
      this.#primaryError = verdict.message;
      this.undecided.set(node, "the primary cannot read it");
    } else if (isDifference(verdict)) {
      const sum = added(this.#differences.get(node), verdict);
      this.#differences.set(node, sum);
      if (sum.kind === "rows" && sum.missing.length + sum.extra.length < enoughRows) return;
    }
    this.#stopped.add(node);
  }

  /** @param standbys those that were compared until the end */
  differences(primary: string, standbys: readonly string[]): ReportedDifference[] {
    const equal = standbys.filter((node) => this.wants(node) && !this.#differences.has(node));
    const byContents = new Map<string, string[]>([["primary", [primary, ...equal]]]);
    for (const [node, difference] of this.#differences) {
      const key = JSON.stringify(difference.kind === "unreadable" ? [node] : difference);
      byContents.set(key, [...(byContents.get(key) ?? []), node]);
    }
    const groups = [...byContents.values()];
    const all = groups.flat();
    const trusted = groups.find((group) => 2 * group.length > all.length) ?? groups[0] ?? [];
    const suspects = all.filter((node) => !trusted.includes(node) || (node === primary && this.#primaryError !== null));
    const found = [...this.#differences];
    if (this.#primaryError !== null) found.unshift([primary, { kind: "unreadable", message: this.#primaryError }]);
    return found.map(([node, difference]) => ({
      node,
      ...this.subject,
      ...detailsOf(difference),
      is_partial: node === primary || !this.wants(node),
      groups,
      suspects,
    }));
  }
}

function added(earlier: Difference | undefined, later: Difference): Difference {
  if (earlier?.kind !== "rows" || later.kind !== "rows") return later;
  return { kind: "rows", missing: [...earlier.missing, ...later.missing], extra: [...earlier.extra, ...later.extra] };
}

/** A row is different if both nodes have one at the same address. */
function detailsOf(difference: Difference) {
  const addressesOf = (rows: readonly string[]) => new Set(rows.map((row) => row.slice(0, row.indexOf(":"))));
  const missing = addressesOf(difference.kind === "rows" ? difference.missing : []);
  const extra = addressesOf(difference.kind === "rows" ? difference.extra : []);
  const different = [...missing].filter((address) => extra.has(address)).length;
  return {
    kind: difference.kind === "primary-unreadable" ? "unreadable" : difference.kind,
    different_rows: different,
    missing_rows: missing.size - different,
    extra_rows: extra.size - different,
    examples: [...new Set([...missing, ...extra])].slice(0, exampleCount),
    error: "message" in difference ? difference.message : null,
  };
}
