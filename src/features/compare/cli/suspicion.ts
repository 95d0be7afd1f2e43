/**
 * Decides whether one standby differs from the primary in one part of the data. No I/O.
 *
 * In each round, the standby reads after it has replayed everything that the primary's previous read saw, and the primary then
 * reads again. A version of a row that the primary has both times must be on the standby. A version that only the standby has
 * may have been created and replaced in between, but is then gone in a later round. Its successor can inherit a wrong value,
 * so a page is equal only after a round in which the primary has confirmed every version on it.
 */

import type { Contents, Outcome } from "../state/reads.js";

export type Difference =
  /** Each row is `ADDRESS:HASH`. */
  | { readonly kind: "rows"; readonly missing: readonly string[]; readonly extra: readonly string[] }
  | { readonly kind: "missing" | "extra" }
  | { readonly kind: "unreadable" | "primary-unreadable"; readonly message: string };

export type Verdict =
  | Difference
  | { readonly kind: "equal" }
  /** Neither node has the table or database any more. */
  | { readonly kind: "gone" }
  /** Some rows were replaced in every round before they could be compared. The others are equal. */
  | { readonly kind: "unchecked" };
export type Undecided = { readonly kind: "undecided"; readonly why: string };

export interface Round {
  readonly before: Outcome;
  readonly standby: Outcome;
  readonly after: Outcome;
  /** True if the standby shows a commit that the primary still hides, because it waits for a synchronous standby. */
  readonly hasHiddenCommit: boolean;
}

/** A hidden commit can go unnoticed in the round in which it begins, and in the one in which it ends. */
const roundsToConfirm = 3;
/** How often all doubtful rows may be replaced before they are left unchecked. */
const maxReplacements = 4;

const changing = "it kept changing";

export class Suspicion {
  #difference: Difference | null = null;
  #shape = "";
  #names = "";
  #rounds = 0;
  #replacements = 0;
  /** The indexes of the ranges that have been found equal. */
  readonly #settled = new Set<number>();

  judge(round: Round): Verdict | Undecided {
    const found = verdictOf(round, this.#settled);
    if (!isDifference(found)) return found;
    const [before, after] = [round.before, round.after].map(versionsOf) as [Versions, Versions];
    let lasting = this.#difference && before.shape === this.#shape ? common(this.#difference, found) : null;
    if (lasting?.kind === "rows" && lasting.missing.length + lasting.extra.length === 0) {
      this.#replacements += 1;
      if (this.#replacements >= maxReplacements) return { kind: "unchecked" };
      lasting = null;
    }
    // Renaming a label of an enum, for example, changes the text of rows that nobody has written.
    const isRenamed = found.kind === "rows" && (before.names !== after.names || before.names !== this.#names);
    if (lasting === null || isRenamed) this.#rounds = 0;
    this.#difference = lasting ?? found;
    this.#shape = after.shape;
    this.#names = after.names;
    if (round.hasHiddenCommit) return { kind: "undecided", why: "a commit was waiting for a synchronous standby" };
    if (found.kind !== "rows" || before.names === after.names) this.#rounds += 1;
    return this.#rounds >= roundsToConfirm ? this.#difference : { kind: "undecided", why: changing };
  }
}

export function isDifference(verdict: Verdict | Undecided): verdict is Difference {
  return !["equal", "gone", "unchecked", "undecided"].includes(verdict.kind);
}

export function hasSameValues(a: Outcome, b: Outcome): boolean {
  if (a.kind !== "read" || b.kind !== "read" || a.values.length !== b.values.length) return false;
  return a.values.every((value, index) => value === b.values[index]);
}

type Versions = Pick<Contents, "shape" | "names">;

function versionsOf(outcome: Outcome): Versions {
  return outcome.kind === "read" ? outcome : { shape: "", names: "" };
}

/** What a single round suggests. Adds the ranges that it finds equal to `settled`. */
function verdictOf({ before, standby, after }: Round, settled: Set<number>): Verdict | Undecided {
  if (hasSameValues(standby, before) || hasSameValues(standby, after)) return { kind: "equal" };
  if (standby.kind === "absent" && after.kind === "absent") return { kind: "gone" };
  if (before.kind === "damaged" && after.kind === "damaged") {
    // A sound row whose text exceeds 1 GB causes an internal error on every node.
    if (after.isInternal && standby.kind !== "read") return { kind: "undecided", why: after.message };
    return { kind: "primary-unreadable", message: after.message };
  }
  for (const outcome of [after, standby, before]) {
    if (outcome.kind === "busy" || outcome.kind === "slow") return { kind: "undecided", why: outcome.message };
  }
  if (before.kind === "absent" && after.kind === "absent") return { kind: "extra" };
  if (before.kind !== "read" || after.kind !== "read" || before.shape !== after.shape) {
    return { kind: "undecided", why: changing };
  }
  if (standby.kind === "absent") return { kind: "missing" };
  if (standby.kind !== "read") return { kind: "unreadable", message: standby.message };
  const missing: string[] = [];
  const extra: string[] = [];
  for (const range of standby.values.keys()) {
    if (settled.has(range)) continue;
    const [first, seen, second] = [rowsOf(before, range), rowsOf(standby, range), rowsOf(after, range)];
    const lacking = [...first].filter((row) => second.has(row) && !seen.has(row));
    const unconfirmed = [...seen].filter((row) => !first.has(row) && !second.has(row));
    if (lacking.length + unconfirmed.length === 0) settled.add(range);
    missing.push(...lacking);
    extra.push(...unconfirmed);
  }
  return missing.length + extra.length === 0 ? { kind: "equal" } : { kind: "rows", missing, extra };
}

function rowsOf({ values }: Contents, range: number): Set<string> {
  return new Set(values[range] ? values[range].split(" ") : []);
}

/** Returns what two rounds agree on, or null if they have found different kinds of problem. */
function common(earlier: Difference, later: Difference): Difference | null {
  if (earlier.kind === "rows" && later.kind === "rows") {
    const known = new Set([...earlier.missing.map((row) => `-${row}`), ...earlier.extra]);
    const missing = later.missing.filter((row) => known.has(`-${row}`));
    return { kind: "rows", missing, extra: later.extra.filter((row) => known.has(row)) };
  }
  // An error that concurrent DDL causes names another object each time.
  const messageOf = (difference: Difference) => ("message" in difference ? difference.message : "");
  return earlier.kind === later.kind && messageOf(earlier) === messageOf(later) ? later : null;
}
