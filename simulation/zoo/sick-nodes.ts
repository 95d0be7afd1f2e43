/** Bugs that make an election or an operator wait for a sick node, or that go on without it too soon. */
import { standbyWithoutSlotIsAhead, upgradedStandbysAreNotPromoted } from "../scenarios/choice.js";
import {
  laggingStandbyIsAhead,
  operatorReplacesSlowPrimary,
  operatorReplacesSlowPromotion,
  targetIsBehind,
} from "../scenarios/sick-nodes.js";
import { bug, exposedBy, type Mutant } from "./mutant.js";

export const sickNodes: readonly Mutant[] = [
  exposedBy(
    upgradedStandbysAreNotPromoted,
    bug(
      "other-collation-is-promoted",
      "3",
      "A node that sorts text differently is promoted like any other.",
      "src/control/failover/collations.js",
      { "collationDifference(input, id) !== null": "false" },
    ),
  ),
  exposedBy(
    standbyWithoutSlotIsAhead,
    bug(
      "slots-are-not-awaited",
      "3",
      "A standby that lacks a slot is promoted before the other has fetched its WAL.",
      "src/control/failover/election/wait-for-fetch.js",
      { "!lacksSlots(input, chosen.node)": "true" },
    ),
  ),
  exposedBy(
    operatorReplacesSlowPrimary,
    bug(
      "failover-waits-for-checkpoint",
      "invariant operator-gets-out",
      "The switchover with which the failover command begins has no time limit.",
      "src/agent/failover/deadline.js",
      { "switchoverLimitMs = 6000": "switchoverLimitMs = 600000" },
    ),
  ),
  exposedBy(
    operatorReplacesSlowPromotion,
    bug(
      "failover-waits-for-promotion",
      "invariant operator-gets-out",
      "The failover command leaves a chosen node in place, whichever candidate it names.",
      "src/agent/commands/failover.js",
      { "target === phase.holder ?": "true ?" },
    ),
  ),
  exposedBy(
    targetIsBehind,
    bug(
      "target-is-not-awaited",
      "invariant operator-gets-out",
      "Another standby is promoted before the operator's candidate can fetch its WAL.",
      "src/control/failover/election/elect.js",
      { "whyTargetIsAwaited(input, recruit, ballot, chosen)": "null" },
    ),
  ),
  exposedBy(
    laggingStandbyIsAhead,
    bug(
      "bound-need-not-be-reached",
      "invariant quorum-keeps-commits",
      "A standby that is still replaying counts although the winner lacks some of its WAL.",
      "src/control/failover/election/admit.js",
      { "return { ceiling: claim, remark:": 'return { ceiling: { ...claim, lsn: "0/0" }, remark:' },
    ),
  ),
  exposedBy(
    laggingStandbyIsAhead,
    bug(
      "opening-waits-for-replay",
      "invariant majority-makes-progress",
      "A new primary waits for the confirmation of a standby that has yet to replay the old primary's WAL.",
      "src/control/failover/quorum/set-change.js",
      { "|| isStillReplaying(input, id) ||": "||" },
    ),
  ),
];
