/**
 * Decides whether one standby differs from the primary in one part of the data. No I/O.
 *
 * In each round, the standby reads after it has replayed everything that the primary's previous read saw, and the primary then
 * reads again. A page that has the same contents and LSN both times must be the same on the standby.
 *
 * A page that has changed in between is judged by its rows. A version of a row that the primary has both times must be on the
 * standby. A version that only the standby has may have been created and replaced in between, but is then gone in a later round.
 * Its successor can inherit a wrong value, so the page is equal only after a round in which the primary has confirmed every
 * version on it.
 */

import type { Contents, Outcome, Page } from "../state/reads.js";

/** A message is empty on the side that works. */
export interface Fault {
  readonly kind: "fault";
  /** Null for the whole relation or database. */
  readonly block: number | null;
  readonly primary: string;
  readonly standby: string;
}

export type Clue =
  | Fault
  /** The relation or database is missing on the standby, exists only there, or no longer exists on either node. */
  | { readonly kind: "missing" | "extra" | "gone" }
  | { readonly kind: "missing-row" | "extra-row"; readonly row: string }
  | { readonly kind: "page"; readonly block: number; readonly hash: string }
  /** These were replaced in every round before they could be compared. */
  | { readonly kind: "unchecked-rows" | "unchecked-page" };

/** Without clues, the part is equal. */
export type PartVerdict = { readonly kind: "decided"; readonly clues: readonly Clue[] };
export type Undecided = { readonly kind: "undecided"; readonly why: string; readonly isBlocked?: boolean };

export interface Round {
  readonly before: Outcome;
  readonly standby: Outcome;
  readonly after: Outcome;
}

/** Concurrent DDL can cause an error, but not the same one in this many rounds. */
const roundsToConfirm = 3;
/** How often all clues on a page may be replaced before it is left unchecked. */
const maxReplacements = 4;

const changing: Undecided = { kind: "undecided", why: "it kept changing" };

/** A clue, with the state of the primary that must last as long as the clue does. */
type Sighting = readonly [clue: Clue, primary?: string];

/** What consecutive rounds have found in one place. */
class Doubt {
  replacements = 0;
  #lasting: readonly Sighting[] = [];
  #rounds = 0;

  /** Returns the clues once they have lasted long enough, and otherwise null. */
  confirm(found: readonly Sighting[]): Clue[] | null {
    if (found.length === 0) return [];
    const known = new Set(this.#lasting.map((sighting) => JSON.stringify(sighting)));
    const lasting = found.filter((sighting) => known.has(JSON.stringify(sighting)));
    if (lasting.length === 0 && this.#rounds > 0) this.replacements += 1;
    this.#rounds = lasting.length === 0 ? 1 : this.#rounds + 1;
    this.#lasting = lasting.length === 0 ? found : lasting;
    return this.#rounds >= roundsToConfirm ? this.#lasting.map(([clue]) => clue) : null;
  }
}

export class Suspicion {
  #whole = new Doubt();
  readonly #doubts = new Map<number, Doubt>();
  readonly #decided = new Map<number, readonly Clue[]>();
  #file = "";

  judge({ before, standby, after }: Round): PartVerdict | Undecided {
    if (isSame(standby, before) || isSame(standby, after)) return { kind: "decided", clues: [] };
    if (standby.kind === "absent" && after.kind === "absent") return { kind: "decided", clues: [{ kind: "gone" }] };
    for (const outcome of [after, standby, before]) {
      if (outcome.kind === "busy" || outcome.kind === "slow") {
        return { kind: "undecided", why: outcome.message, isBlocked: true };
      }
    }
    if (stateOf(before) !== stateOf(after)) return changing;
    if (before.kind === "read" && standby.kind === "read" && after.kind === "read") {
      this.#whole = new Doubt();
      return this.#judgePages(before, standby, after);
    }
    const clues = this.#whole.confirm([[clueOf(after, standby), stateOf(after)]]);
    return clues === null ? changing : { kind: "decided", clues };
  }

  #judgePages(before: Contents, standby: Contents, after: Contents): PartVerdict | Undecided {
    if (after.file !== this.#file) this.#doubts.clear();
    this.#file = after.file;
    for (const [index, page] of standby.pages.entries()) {
      if (this.#decided.has(page.block)) continue;
      const doubt = this.#doubts.getOrInsertComputed(page.block, () => new Doubt());
      const found = sightingsOn(before.pages[index] as Page, page, after.pages[index] as Page);
      const clues = doubt.confirm(found);
      if (clues !== null) this.#decided.set(page.block, clues);
      else if (doubt.replacements >= maxReplacements) {
        const isPage = found.every(([{ kind }]) => kind === "page");
        this.#decided.set(page.block, [{ kind: isPage ? "unchecked-page" : "unchecked-rows" }]);
      }
    }
    if (this.#decided.size < standby.pages.length) return changing;
    return { kind: "decided", clues: [...this.#decided.values()].flat() };
  }
}

/** Ignores digests, so a request for them decides only whether a relation exists and can be opened. */
export function isSame(a: Outcome, b: Outcome): boolean {
  if (a.kind !== "read" || b.kind !== "read") return false;
  return a.pages.every(({ hash, fault }, index) => hash === b.pages[index]?.hash && !fault && !b.pages[index].fault);
}

function stateOf(outcome: Outcome): string {
  return `${outcome.kind} ${outcome.kind === "read" ? outcome.file : messageOf(outcome)}`;
}

function messageOf(outcome: Outcome): string {
  return "message" in outcome ? outcome.message : "";
}

/** One of the nodes has not read the relation or database. */
function clueOf(primary: Outcome, standby: Outcome): Clue {
  if (primary.kind !== "failed" && standby.kind !== "failed") {
    return { kind: standby.kind === "absent" ? "missing" : "extra" };
  }
  return { kind: "fault", block: null, primary: messageOf(primary), standby: messageOf(standby) };
}

/** What a single round suggests about a page. */
function sightingsOn(before: Page, standby: Page, after: Page): Sighting[] {
  const reads = [before, standby, after];
  const fault: Fault = { kind: "fault", block: standby.block, primary: after.fault, standby: standby.fault };
  const faults: Sighting[] = reads.some(({ fault }) => fault !== "") ? [[fault, before.fault]] : [];
  const isUnreadable = reads.some(({ hash }) => hash === "");
  if (isUnreadable || standby.hash === before.hash || standby.hash === after.hash) return faults;
  return [...faults, ...differencesOn(before, standby, after)];
}

function differencesOn(before: Page, standby: Page, after: Page): Sighting[] {
  const [first, seen, second] = [new Set(before.rows), new Set(standby.rows), new Set(after.rows)];
  const missing = before.rows.filter((row) => second.has(row) && !seen.has(row));
  const extra = standby.rows.filter((row) => !first.has(row) && !second.has(row));
  const rows = [
    ...missing.map((row): Sighting => [{ kind: "missing-row", row }]),
    ...extra.map((row): Sighting => [{ kind: "extra-row", row }]),
  ];
  const [from, to] = [before, after].map(({ lsn, hash }) => `${lsn}:${hash}`);
  const hasRows = first.size + seen.size + second.size > 0;
  if (rows.length > 0 || (hasRows && from !== to)) return rows;
  return [[{ kind: "page", block: standby.block, hash: standby.hash }, `${from} ${to}`]];
}
