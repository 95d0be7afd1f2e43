// Compares doctor's verdicts with what happened, and counts the four outcomes. Pure.
import type { LastingName } from "./plan.js";

export interface ReadinessVerdict {
  /** Where doctor ran. */
  readonly node: string;
  readonly ready: boolean;
  readonly summary: string;
}

export interface Takeover {
  /** True if a new primary acknowledged a commit in time and had all the data. */
  readonly worked: boolean;
  readonly detail: string;
}

const outcomes = ["trueReady", "falseReady", "trueAlarms", "falseAlarms"] as const;
type Outcome = (typeof outcomes)[number];
type Counts = Record<Outcome, number>;

const titles: Record<Outcome, string> = {
  trueReady: 'true "would work"',
  falseReady: 'false "would work"',
  trueAlarms: "true alarm",
  falseAlarms: "false alarm",
};

export interface RoundRecord {
  readonly round: number;
  readonly faults: readonly LastingName[];
  readonly description: string;
  readonly verdict: ReadinessVerdict;
  readonly takeover: Takeover;
}

export function outcomeOf({ verdict, takeover }: RoundRecord): Outcome {
  if (verdict.ready) return takeover.worked ? "trueReady" : "falseReady";
  return takeover.worked ? "falseAlarms" : "trueAlarms";
}

export function describeOutcome(record: RoundRecord): string {
  const { verdict, takeover } = record;
  return `${titles[outcomeOf(record)]}: doctor on ${verdict.node} said "${verdict.summary}"; ${takeover.detail}`;
}

export class Verdicts {
  readonly #records: RoundRecord[] = [];

  add(record: RoundRecord): void {
    this.#records.push(record);
  }

  roundsWith(fault: LastingName): number {
    return this.#with(fault).length;
  }

  /** What fails the run. A false alarm is only reported. */
  get errors(): string[] {
    const rounds = this.#records.filter((record) => outcomeOf(record) === "falseReady").map(({ round }) => round);
    return rounds.length === 0 ? [] : [`${titles.falseReady} in round ${rounds.join(", ")}`];
  }

  /** A round with two faults counts for both in `byFault`. */
  get result(): Counts & { byFault: Partial<Record<LastingName, Counts>>; falseVerdicts: RoundRecord[] } {
    const faults = [...new Set(this.#records.flatMap((record) => record.faults))].sort();
    return {
      ...count(this.#records),
      byFault: Object.fromEntries(faults.map((fault) => [fault, count(this.#with(fault))])),
      falseVerdicts: this.#records.filter(({ verdict, takeover }) => verdict.ready !== takeover.worked),
    };
  }

  describe(): string {
    const { byFault, falseVerdicts, ...all } = this.result;
    const line = (label: string, cell: (outcome: Outcome) => string | number) =>
      label.padEnd(24) + outcomes.map((outcome) => String(cell(outcome)).padStart(titles[outcome].length + 2)).join("");
    const rows: Array<[string, Counts]> = [...Object.entries(byFault), [`all ${this.#records.length} rounds`, all]];
    return [
      line("fault", (outcome) => titles[outcome]),
      ...rows.map(([label, counts]) => line(label, (outcome) => counts[outcome])),
      ...falseVerdicts.map((record) => `round ${record.round}: ${record.description}\n  ${describeOutcome(record)}`),
    ].join("\n");
  }

  #with(fault: LastingName): RoundRecord[] {
    return this.#records.filter(({ faults }) => faults.includes(fault));
  }
}

function count(records: readonly RoundRecord[]): Counts {
  const counts = { trueReady: 0, falseReady: 0, trueAlarms: 0, falseAlarms: 0 };
  for (const record of records) counts[outcomeOf(record)]++;
  return counts;
}
