/** What the rounds of `bench/failover/main.ts` say, without running anything. */
import { round, type Summary } from "../lib/statistics.js";

export const causes = ["postmaster", "host", "silent", "hung", "disk", "switchover"] as const;
export type Cause = (typeof causes)[number];
export type Kind = Cause | "barePromote" | "bareSwitchover";

export const kindNames: Readonly<Record<Kind, string>> = {
  postmaster: "postmaster killed",
  host: "host killed",
  silent: "host silent",
  hung: "server hung, its agent lives",
  disk: "disk full",
  switchover: "switchover, write gap",
  barePromote: "bare: postmaster killed, pg_promote at once",
  bareSwitchover: "bare: fast shutdown, pg_promote",
};

/** One cluster, and what happens to it. */
export interface Conditions {
  readonly rounds: number;
  readonly causes: readonly Cause[];
  readonly nodes: number;
  readonly failoverTimeoutMs: number;
  /** The cluster in quorum mode, and commits of the bare primary wait for as many standbys. */
  readonly quorum: boolean;
}

export type Summaries = ReadonlyMap<Kind, Summary>;

/**
 * What takes turns on one cluster: a full disk needs another one. A switchover is compared with a bare one, everything else with a
 * bare promotion.
 */
export function kindsOf(asked: readonly Cause[]): ReadonlyArray<Exclude<Kind, "disk">> {
  const wanted = asked.filter((cause) => cause !== "disk");
  const kinds: Array<Exclude<Kind, Cause>> = [];
  if (wanted.some((cause) => cause !== "switchover")) kinds.push("barePromote");
  if (wanted.includes("switchover")) kinds.push("bareSwitchover");
  return [...wanted, ...kinds];
}

/**
 * How long the client waits for an answer before it takes a server for silent: shorter than any failover from a silent
 * host can be, so that a client which notices late is not what is measured.
 */
export function clientDeadlineMs(failoverTimeoutMs: number): number {
  return Math.min(1000, 0.8 * failoverTimeoutMs);
}

export interface Floor {
  readonly limitMs: number;
  readonly held: boolean;
}

export interface FailoverResult extends Omit<Conditions, "causes"> {
  readonly clientDeadlineMs: number;
  readonly postmasterKilledMs: number | null;
  readonly hostKilledMs: number | null;
  readonly hostSilentMs: number | null;
  readonly serverHungMs: number | null;
  readonly diskFullMs: number | null;
  readonly switchoverGapMs: number | null;
  readonly barePromoteMs: number | null;
  readonly bareSwitchoverMs: number | null;
  readonly postmasterRatio: number | null;
  readonly hostOverTimeoutInBare: number | null;
  readonly switchoverRatio: number | null;
  readonly floors: Readonly<Record<Cause, Floor | null>>;
  /** Milliseconds of each round. */
  readonly values: Readonly<Partial<Record<Kind, readonly number[]>>>;
}

/** All keys are always there; what was not measured is null. */
export function evaluate(conditions: Conditions, summaries: Summaries): FailoverResult {
  const { rounds, nodes, failoverTimeoutMs, quorum } = conditions;
  const median = (kind: Kind) => summaries.get(kind)?.median ?? null;
  const rounded = (kind: Kind) => ifBoth(median(kind), 0, (value) => round(value));
  const [bare, bareGap] = [median("barePromote"), median("bareSwitchover")];
  const ratio = (over: number, under: number) => round(over / under, 2);
  return {
    ...{ rounds, nodes, failoverTimeoutMs, quorum },
    clientDeadlineMs: clientDeadlineMs(failoverTimeoutMs),
    postmasterKilledMs: rounded("postmaster"),
    hostKilledMs: rounded("host"),
    hostSilentMs: rounded("silent"),
    serverHungMs: rounded("hung"),
    diskFullMs: rounded("disk"),
    switchoverGapMs: rounded("switchover"),
    barePromoteMs: rounded("barePromote"),
    bareSwitchoverMs: rounded("bareSwitchover"),
    postmasterRatio: ifBoth(median("postmaster"), bare, ratio),
    hostOverTimeoutInBare: ifBoth(median("host"), bare, (value, base) => ratio(value - failoverTimeoutMs, base)),
    switchoverRatio: ifBoth(median("switchover"), bareGap, ratio),
    floors: {
      postmaster: ifBoth(median("postmaster"), bare, (ms, base) => ({
        limitMs: round(2 * base),
        held: ms <= 2 * base,
      })),
      // The other causes are reported without a budget.
      ...{ host: null, silent: null, hung: null, disk: null, switchover: null },
    },
    values: Object.fromEntries(
      (Object.keys(kindNames) as Kind[])
        .filter((kind) => summaries.has(kind))
        .map((kind) => [kind, summaries.get(kind)?.values.map((one) => round(one))]),
    ),
  };
}

function ifBoth<T>(one: number | null, other: number | null, use: (one: number, other: number) => T): T | null {
  return one === null || other === null ? null : use(one, other);
}

export function isHeld({ floors }: FailoverResult): boolean {
  return Object.values(floors).every((floor) => floor === null || floor.held);
}
