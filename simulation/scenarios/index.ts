/** Every scenario. The unit tests run each with several seeds. */

import { timelineBetweenTenures } from "./archive.js";
import { backupAfterFailover, backupOutlivesAgent } from "./backups.js";
import { exitBeforePromotion } from "./exit-notice.js";
import { noStreamingAnywhere, strandedPrimary, undialedLeader } from "./firewalls.js";
import {
  earlyCommit,
  lateCommit,
  leftOutOfUpgrade,
  lostOnlyCopy,
  lostUpgradedCopy,
  missedRestores,
  missedUpgrade,
  outdatedStandbyRuns,
  restoredMarkerUnreadable,
  restoreWithoutPrimary,
  staleRestorePlan,
} from "./generations.js";
import {
  delayedInAsyncMode,
  delayedInQuorumMode,
  lagByAge,
  lagOfHungPrimary,
  lagWithoutCommits,
  onlyStandbyIsDelayed,
} from "./lag.js";
import { lateStepRequests, operationAfterCancellation } from "./operations.js";
import { removedVoterIsNeeded, verifierIsRemoved } from "./removals.js";
import { passwordTakenBack, repeatedCancellations } from "./rotation.js";
import type { Scenario } from "./script.js";
import { promotionInOtherSite, taggedSecondSite, taggedStrictStandby } from "./sites.js";
import { electionDuringSharedStall, electionDuringStall } from "./stalls.js";
import {
  handoverAfterForcedPromotion,
  handoverTakenBack,
  handoverUsedOnce,
  upstreamReusesTimeline,
} from "./standby.js";
import { streamsWaitForStandbys } from "./streams.js";
import { bypassedTimeline } from "./timelines.js";
import { walHandovers } from "./wal-handover.js";

export const scenarios: readonly Scenario[] = [
  timelineBetweenTenures,
  bypassedTimeline,
  exitBeforePromotion,
  ...walHandovers,
  undialedLeader,
  strandedPrimary,
  noStreamingAnywhere,
  electionDuringStall,
  electionDuringSharedStall,
  lagWithoutCommits,
  lagByAge,
  lagOfHungPrimary,
  delayedInAsyncMode,
  delayedInQuorumMode,
  onlyStandbyIsDelayed,
  taggedSecondSite,
  taggedStrictStandby,
  promotionInOtherSite,
  streamsWaitForStandbys,
  upstreamReusesTimeline,
  handoverUsedOnce,
  handoverAfterForcedPromotion,
  handoverTakenBack,
  backupAfterFailover,
  backupOutlivesAgent,
  verifierIsRemoved,
  removedVoterIsNeeded,
  lateStepRequests,
  operationAfterCancellation,
  restoreWithoutPrimary,
  restoredMarkerUnreadable,
  lostOnlyCopy,
  staleRestorePlan,
  missedRestores,
  missedUpgrade,
  leftOutOfUpgrade,
  lostUpgradedCopy,
  outdatedStandbyRuns,
  lateCommit,
  passwordTakenBack,
  repeatedCancellations,
  earlyCommit,
];
