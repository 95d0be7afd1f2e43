/**
 * Chooses the node to promote. Data flows one way through this folder, and docs/internals/election.md explains why the
 * result has every acknowledged commit.
 */

import type { Loss, Recruit } from "../../state/promotion.js";
import { memberById } from "../../state/queries.js";
import { howToAcceptOrder } from "../collations.js";
import type { LeaderInput } from "../decisions.js";
import { disabledSubscriptionsText } from "../lineage/subscriptions.js";
import { admit } from "./admit.js";
import { type Ballot, ballotOf } from "./ballot.js";
import { choose } from "./choose.js";
import { type Candidate, comparePoints } from "./evidence.js";
import { lagOf, lossBy, risksCommits } from "./loss.js";
import { judgeCrash } from "./wait-for-commits.js";
import { whyFetchIsAwaited } from "./wait-for-fetch.js";
import { whyReportsAreAwaited } from "./wait-for-reports.js";
import { whyShutdownIsAwaited, whyTargetIsAwaited } from "./wait-for-target.js";

export type Election =
  | {
      readonly ready: true;
      readonly best: Candidate;
      readonly text: string;
      readonly loss: Loss | undefined;
      readonly mayLoseCommits: boolean;
    }
  /** `isOverLagLimit` is set if only the last primary or an operator is likely to end the wait. */
  | { readonly ready: false; readonly why: string; readonly isOverLagLimit?: true };

const aheadText = 'Its data files are ahead of its WAL, so it can have wrong rows; run "pg_replica compare".';

export function elect(input: LeaderInput, recruit: Recruit): Election {
  // 1. Admit evidence.
  const admitted = admit(input);

  // 2. Does it suffice, and is more of it about to arrive?
  const ballot = ballotOf(input, recruit, admitted);
  const unknown = whyTooLittleIsKnown(input, ballot) ?? whyReportsAreAwaited(input, recruit, ballot);
  if (unknown !== null) return { ready: false, why: unknown };

  // 3. Choose.
  const choice = choose(input, recruit, ballot, (candidate) => judgeCrash(input, recruit, admitted, candidate).waits);
  if ("why" in choice) return { ready: false, why: choice.why };
  const { chosen } = choice;

  // 4. Wait for WAL or replay.
  const awaited =
    whyTargetIsAwaited(input, recruit, ballot, chosen) ??
    whyShutdownIsAwaited(input, recruit, ballot) ??
    whyFetchIsAwaited(input, recruit, ballot, chosen);
  if (awaited !== null) return { ready: false, why: awaited };
  const crash = judgeCrash(input, recruit, admitted, chosen);
  if (crash.waits) return { ready: false, why: crash.why };
  // Check the lag limit last, because its remedy is to accept the loss of commits that the waits above may still bring.
  const lag = lagOf(input, recruit, admitted, chosen);
  if (lag.tooFar && !recruit.allowDataLoss)
    return { ready: false, why: `the best node, ${chosen.member.name}, ${lag.text}`, isOverLagLimit: true };

  const mayLoseCommits = risksCommits(input, recruit, ballot, chosen);
  const text = describeChoice(input, recruit, ballot, chosen, [
    lag.text && `It ${lag.text}.`,
    choice.remark,
    chosen.report.dataCheck === "ahead" ? aheadText : "",
    crash.remark,
    mayLoseCommits ? disabledSubscriptionsText : "",
  ]);
  return { ready: true, best: chosen, text, loss: lossBy(input, recruit, admitted, chosen), mayLoseCommits };
}

function whyTooLittleIsKnown(input: LeaderInput, { shortfall, isWaived, candidates, eligible }: Ballot): string | null {
  if (!isWaived) return shortfall;
  if (eligible.length > 0) return null;
  const members = candidates.toSorted((a, b) => comparePoints(b, a)).map(({ member }) => member);
  return `no node that can be promoted has reported; ${shortfall}${howToAcceptOrder(input, members)}`;
}

/**
 * The text of the `promote` entry. It omits the reason for the failover, which the `begin` entry gives. Each remark is
 * a sentence, or empty.
 */
function describeChoice(
  { state }: LeaderInput,
  recruit: Recruit,
  { candidates }: Ballot,
  { member, report }: Candidate,
  remarks: readonly string[],
): string {
  const isNewest = candidates.length > 1 && candidates.every((other) => comparePoints(report, other.report) >= 0);
  const merit = isNewest ? ", which has the most recent data of the available nodes" : "";
  const target =
    recruit.target === null || recruit.target === member.id ? undefined : memberById(state, recruit.target);
  const passedOver = target === undefined ? "" : `The requested node ${target.name} has not received all WAL.`;
  return [`Promoting node ${member.name}${merit}.`, ...remarks, passedOver].filter((text) => text !== "").join(" ");
}
