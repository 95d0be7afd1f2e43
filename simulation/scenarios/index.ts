/** Every scenario. The unit tests run each with several seeds. */
import { timelineBetweenTenures } from "./archive.js";
import { exitBeforePromotion } from "./exit-notice.js";
import type { Scenario } from "./script.js";
import { promotionInOtherSite, taggedSecondSite, taggedStrictStandby } from "./sites.js";
import { upstreamReusesTimeline } from "./standby.js";
import { streamsWaitForStandbys } from "./streams.js";

export const scenarios: readonly Scenario[] = [
  timelineBetweenTenures,
  exitBeforePromotion,
  taggedSecondSite,
  taggedStrictStandby,
  promotionInOtherSite,
  streamsWaitForStandbys,
  upstreamReusesTimeline,
];
