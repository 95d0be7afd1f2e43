// Which acknowledged transactions must be there, given the mode, its changes and the faults of a round. Pure.
import type { Excuse } from "../../simulation/checks/promise/excuses.js";
import { expectRows } from "../support/checks.js";
import type { Acknowledged } from "../support/session-writer.js";
import type { FaultName } from "./plan.js";

/** A period without the guarantee: from just before quorum mode was turned off until a primary reported it in force. */
export interface Lapse {
  readonly fromMs: number;
  readonly toMs: number;
}

/** These leave every host, disk and agent running and connected, so the last commits can still be fetched. */
const healthyHostFaults: ReadonlySet<FaultName> = new Set([
  "serverDies",
  "serverFreezes",
  "streamFreezes",
  "switchover",
  "failoverPaused",
  "modeChanges",
]);

/** Asynchronous mode loses commits only with a host or its storage, so a round of lesser faults has no lapse. */
export function lapsesUnder(faults: readonly FaultName[], lapses: readonly Lapse[]): readonly Lapse[] {
  return faults.every((fault) => healthyHostFaults.has(fault)) ? [] : lapses;
}

/**
 * The promise is broken or kept where another primary takes over. What was acknowledged before, in whatever mode, is safe
 * as soon as the promise is in force; so a token's transactions may be gone when some later takeover fell into a lapse.
 */
export function lossAllowed(
  acknowledged: readonly Acknowledged[],
  lapses: readonly Lapse[],
): (token: string) => boolean {
  const tenures = tenuresOf(acknowledged);
  const last = tenures.findLastIndex(({ lastMs }, index) => {
    const next = tenures[index + 1];
    return next !== undefined && lapses.some(({ fromMs, toMs }) => fromMs <= next.firstMs && toMs >= lastMs);
  });
  const newest = tenures[last];
  return (token) => newest !== undefined && compareTokens(token, newest.token) <= 0;
}

/** What clients know, and what is there. */
export interface Outcome {
  readonly acknowledged: readonly Acknowledged[];
  readonly indeterminate: readonly number[];
  readonly there: ReadonlySet<number>;
}

/** @returns `excuse` if rows are gone that `mayLose` allows @throws AssertionError */
export function expectKept(
  { acknowledged, indeterminate, there }: Outcome,
  mayLose: (token: string) => boolean,
  excuse: Excuse,
): Excuse[] {
  expectRows({ acknowledged, indeterminate }, there, "unreplicated");
  const promised = acknowledged.filter(({ token }) => !mayLose(token));
  const others = acknowledged.filter(({ token }) => mayLose(token)).map(({ id }) => id);
  expectRows({ acknowledged: promised, indeterminate: [...indeterminate, ...others] }, there, "none");
  return others.every((id) => there.has(id)) ? [] : [excuse];
}

interface Tenure {
  readonly token: string;
  /** Of its first acknowledgement, and of its last one. */
  readonly firstMs: number;
  readonly lastMs: number;
}

function tenuresOf(acknowledged: readonly Acknowledged[]): Tenure[] {
  const tenures = new Map<string, Tenure>();
  for (const { token, ackedMs } of acknowledged) {
    const { firstMs, lastMs } = tenures.get(token) ?? { firstMs: ackedMs, lastMs: ackedMs };
    tenures.set(token, { token, firstMs: Math.min(firstMs, ackedMs), lastMs: Math.max(lastMs, ackedMs) });
  }
  return [...tenures.values()].sort((a, b) => compareTokens(a.token, b.token));
}

/** Clients see a token as two numbers with a dot between them. */
function compareTokens(a: string, b: string): number {
  const [[termA = 0, indexA = 0], [termB = 0, indexB = 0]] = [a.split(".").map(Number), b.split(".").map(Number)];
  return termA - termB || indexA - indexB;
}
