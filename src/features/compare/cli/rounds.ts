/** Repeats a request on the primary and the standbys, in the order that `suspicion.ts` relies on, until each part is decided. */

import { compareLsn } from "../../../control/values/lsn.js";
import type { Answer, Outcome, Position, Request } from "../state/reads.js";
import type { Nodes } from "./nodes.js";
import { isSame, type PartVerdict, Suspicion, type Undecided } from "./suspicion.js";

export interface Question<Part> {
  readonly parts: readonly Part[];
  /** The request has one outcome for each of these parts. */
  requestFor(parts: readonly Part[]): Request;
  standbysOf(part: Part): readonly string[];
  bytesOf(part: Part): number;
  /**
   * Is called once for each part and standby, unless the standby is given up. All calls come together at the end, so that
   * an overlapping question never finds one of two agreeing standbys with enough clues, and the other without.
   */
  onVerdict(part: Part, standby: string, verdict: PartVerdict | Undecided): void;
}

interface Open<Part> {
  readonly part: Part;
  readonly suspicions: Map<string, { readonly suspicion: Suspicion; last: Undecided }>;
  before: Outcome;
}

/** @throws Interruption */
export async function decide<Part>(nodes: Nodes, question: Question<Part>): Promise<void> {
  const verdicts: Array<Parameters<Question<Part>["onVerdict"]>> = [];
  try {
    await runRounds(nodes, { ...question, onVerdict: (...verdict) => verdicts.push(verdict) });
  } finally {
    for (const verdict of verdicts) question.onVerdict(...verdict);
  }
}

async function runRounds<Part>(nodes: Nodes, question: Question<Part>): Promise<void> {
  const outcomeOf = ({ outcomes }: Answer, index: number) => outcomes[index] as Outcome;
  const askPrimary = async (parts: readonly Part[], after?: Position) => {
    await nodes.pace(parts.reduce((sum, part) => sum + question.bytesOf(part), 0));
    return nodes.askPrimary(question.requestFor(parts), { after });
  };
  const mayRetry = nodes.retries();
  let primary = await askPrimary(question.parts);
  let open = question.parts.map((part, index): Open<Part> => {
    const last = { kind: "undecided", why: "" } as const;
    const suspicions = question.standbysOf(part).map((node) => [node, { suspicion: new Suspicion(), last }] as const);
    return { part, suspicions: new Map(suspicions), before: outcomeOf(primary, index) };
  });
  const isBlocked = () => open.every(({ suspicions }) => [...suspicions.values()].every(({ last }) => last.isBlocked));
  do {
    const parts = open.map(({ part }) => part);
    const order = { after: primary.position ?? undefined };
    const asked = open.flatMap(({ suspicions }) => [...suspicions.keys()]);
    const answers = await nodes.askStandbys(question.requestFor(parts), order, asked);
    const isEqual = [...answers.values()].every((answer) =>
      open.every(({ before }, index) => isSame(before, outcomeOf(answer, index))),
    );
    // A standby leader can replay later than the nodes that stream from it.
    if (!isEqual) primary = await askPrimary(parts, furthest([...answers.values()]));
    for (const [index, one] of open.entries()) {
      const after = isEqual ? one.before : outcomeOf(primary, index);
      for (const [node, state] of one.suspicions) {
        const answer = answers.get(node);
        const verdict =
          answer && state.suspicion.judge({ before: one.before, standby: outcomeOf(answer, index), after });
        if (verdict?.kind === "undecided") {
          state.last = verdict;
          continue;
        }
        one.suspicions.delete(node);
        if (verdict !== undefined) question.onVerdict(one.part, node, verdict);
      }
      one.before = after;
    }
    open = open.filter(({ suspicions }) => suspicions.size > 0);
  } while (open.length > 0 && (await mayRetry(isBlocked())));
  for (const { part, suspicions } of open) {
    for (const [node, { last }] of suspicions) question.onVerdict(part, node, last);
  }
}

function furthest(answers: readonly Answer[]): Position | undefined {
  return answers.flatMap(({ position }) => position ?? []).sort((a, b) => compareLsn(b.lsn, a.lsn))[0];
}
