/** Every scenario. The unit tests run each with several seeds. */

import { addresses } from "./addresses.js";
import { adoption } from "./adoption.js";
import { advice } from "./advice.js";
import { archiveAheadOfSuccessor, restartAfterShortage, timelineBetweenTenures } from "./archive.js";
import { backupAfterFailover, backupOutlivesAgent } from "./backups.js";
import { choices } from "./choice.js";
import { crashBeforeReload, missedValidation } from "./configuration.js";
import { shortDrains } from "./drains.js";
import { exitBeforePromotion } from "./exit-notice.js";
import {
  doctorUnheard,
  longOutageOfPrimary,
  longOutageOfStandbys,
  noStreamingAnywhere,
  stalledLeader,
  standbysApart,
  strandedLeader,
  strandedPrimary,
  successorReducesSet,
  undialedLeader,
} from "./firewalls.js";
import {
  earlyCommit,
  joinMissesUpgrade,
  lateCommit,
  leftOutOfUpgrade,
  lostOnlyCopy,
  lostUpgradedCopy,
  missedRestores,
  missedUpgrade,
  outdatedStandbyRuns,
  outdatedWithoutLogin,
  restoredMarkerUnreadable,
  restoreWithoutPrimary,
  staleRestorePlan,
  turnsAfterGeneration,
} from "./generations.js";
import { hiccups } from "./hiccups.js";
import { slowPrePromote } from "./hooks.js";
import {
  delayedInAsyncMode,
  delayedInQuorumMode,
  lagAfterPause,
  lagByAge,
  lagKnownToOneAgent,
  lagOfHungPrimary,
  lagOfNewPrimary,
  lagWithoutCommits,
  onlyStandbyIsDelayed,
  powerFailureWithStandbyCutOff,
  powerFailureWithStandbyDown,
} from "./lag.js";
import { failoverAfterRenewal, lateConfirmation, leaderChangeBeforeGrant } from "./leases.js";
import { lifecycles } from "./lifecycle.js";
import { modes } from "./modes.js";
import {
  candidateRemovedDuringOperation,
  lateStepRequests,
  lowerSettingsDuringOperation,
  operationAfterCancellation,
} from "./operations.js";
import { rollingUpgrade } from "./protocol.js";
import {
  acceptedLossDisablesSubscriptions,
  confirmingStandbyIsCopied,
  confirmingStandbyIsDown,
  needlessAcceptanceKeepsSubscriptions,
  onlyLastPrimaryReports,
  restartWithOutdatedSet,
  standbyOutsideSet,
} from "./quorum.js";
import { recloneFacts } from "./reclone-facts.js";
import { interruptedReinit, reinitBetweenStarts } from "./reinit.js";
import { novoteTakenBack, removalIsUncommitted, removedVoterIsNeeded, verifierIsRemoved } from "./removals.js";
import { repairs } from "./repairs.js";
import { restarts } from "./restarts.js";
import { returns } from "./returns.js";
import { joinDuringRotation, machineLostDuringRotation, passwordTakenBack, repeatedCancellations } from "./rotation.js";
import type { Scenario } from "./script.js";
import { sickNodes } from "./sick-nodes.js";
import { silences } from "./silence.js";
import {
  cascadeAheadOfLog,
  cascadeLoop,
  promotionInOtherSite,
  remoteSiteLost,
  strictStandIn,
  taggedSecondSite,
  taggedStrictStandby,
} from "./sites.js";
import { slowPromotions } from "./slow-promotions.js";
import { electionDuringSharedStall, electionDuringStall } from "./stalls.js";
import {
  aheadAfterFailover,
  aheadAfterRollback,
  leadersBeforeRewind,
  lostUpstreamRecord,
  offerAfterForcedPromotion,
  offerAndEqualPosition,
  offerAndLaterTimeline,
  offerAndLongerTimeline,
  offerOnLostNode,
  offerTakenBack,
  offerToThirdCluster,
  offerUsedOnce,
  promotionDuringUpstreamFailover,
  reinitAfterDemotion,
  replacedUpstreams,
  upstreamReturnsQuickly,
  upstreamReusesTimeline,
  witnessLeadsStandbyCluster,
} from "./standby.js";
import { consumerAheadOfSuccessor, restartEndsReader, streamsWaitForStandbys } from "./streams.js";
import {
  abandonedSwitch,
  bypassedTimeline,
  reusedTimeline,
  unmarkedTimeline,
  unrecordedOpeningLocked,
  unrecordedOpeningRejects,
} from "./timelines.js";
import { turnOfLostNode, turnsAfterReinit } from "./turns.js";
import { updates } from "./updates.js";
import { sickVolumes } from "./volumes.js";
import { walHandovers } from "./wal-handover.js";
import { walLosses } from "./wal-loss.js";

export const scenarios: readonly Scenario[] = [
  timelineBetweenTenures,
  bypassedTimeline,
  abandonedSwitch,
  reusedTimeline,
  exitBeforePromotion,
  ...walHandovers,
  ...walLosses,
  ...returns,
  ...lifecycles,
  ...sickNodes,
  ...choices,
  ...addresses,
  undialedLeader,
  strandedPrimary,
  longOutageOfPrimary,
  longOutageOfStandbys,
  noStreamingAnywhere,
  electionDuringStall,
  electionDuringSharedStall,
  lagWithoutCommits,
  lagByAge,
  lagOfNewPrimary,
  lagAfterPause,
  lagKnownToOneAgent,
  powerFailureWithStandbyCutOff,
  powerFailureWithStandbyDown,
  lagOfHungPrimary,
  delayedInAsyncMode,
  delayedInQuorumMode,
  onlyStandbyIsDelayed,
  taggedSecondSite,
  strictStandIn,
  taggedStrictStandby,
  promotionInOtherSite,
  remoteSiteLost,
  ...advice,
  ...replacedUpstreams,
  aheadAfterFailover,
  aheadAfterRollback,
  lostUpstreamRecord,
  ...leadersBeforeRewind,
  restartAfterShortage,
  promotionDuringUpstreamFailover,
  streamsWaitForStandbys,
  restartEndsReader,
  upstreamReturnsQuickly,
  upstreamReusesTimeline,
  offerUsedOnce,
  offerAfterForcedPromotion,
  offerTakenBack,
  backupAfterFailover,
  backupOutlivesAgent,
  verifierIsRemoved,
  removedVoterIsNeeded,
  removalIsUncommitted,
  novoteTakenBack,
  lateStepRequests,
  operationAfterCancellation,
  candidateRemovedDuringOperation,
  ...lowerSettingsDuringOperation,
  ...updates,
  ...modes,
  ...adoption,
  restoreWithoutPrimary,
  restoredMarkerUnreadable,
  lostOnlyCopy,
  staleRestorePlan,
  missedRestores,
  missedUpgrade,
  joinMissesUpgrade,
  leftOutOfUpgrade,
  lostUpgradedCopy,
  outdatedStandbyRuns,
  outdatedWithoutLogin,
  lateCommit,
  passwordTakenBack,
  repeatedCancellations,
  joinDuringRotation,
  machineLostDuringRotation,
  earlyCommit,
  failoverAfterRenewal,
  leaderChangeBeforeGrant,
  lateConfirmation,
  confirmingStandbyIsDown,
  acceptedLossDisablesSubscriptions,
  needlessAcceptanceKeepsSubscriptions,
  confirmingStandbyIsCopied,
  standbyOutsideSet,
  restartWithOutdatedSet,
  missedValidation,
  crashBeforeReload,
  interruptedReinit,
  reinitBetweenStarts,
  ...repairs,
  ...recloneFacts,
  turnsAfterReinit,
  turnOfLostNode,
  ...turnsAfterGeneration,
  archiveAheadOfSuccessor,
  consumerAheadOfSuccessor,
  standbysApart,
  doctorUnheard,
  strandedLeader,
  stalledLeader,
  cascadeLoop,
  cascadeAheadOfLog,
  offerToThirdCluster,
  offerOnLostNode,
  offerAndLaterTimeline,
  offerAndLongerTimeline,
  offerAndEqualPosition,
  reinitAfterDemotion,
  witnessLeadsStandbyCluster,
  successorReducesSet,
  onlyLastPrimaryReports,
  unmarkedTimeline,
  unrecordedOpeningRejects,
  unrecordedOpeningLocked,
  slowPrePromote,
  rollingUpgrade,
  ...slowPromotions,
  shortDrains,
  ...hiccups,
  ...silences,
  ...sickVolumes,
  ...restarts,
];
