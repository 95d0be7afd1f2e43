/** Bugs in standby clusters and in the swap of roles. */

import {
  offerAfterForcedPromotion,
  offerAndEqualPosition,
  offerAndLaterTimeline,
  offerOnLostNode,
  offerTakenBack,
  offerToThirdCluster,
  offerUsedOnce,
  reinitAfterDemotion,
  upstreamReturnsQuickly,
  upstreamReusesTimeline,
  witnessLeadsStandbyCluster,
} from "../scenarios/standby.js";
import type { SwapKnobs } from "../world/conditions/features.js";
import { bug, exposedBy, leaseMs, type Mutant } from "./mutant.js";
import { livePrimary, never } from "./scenarios.js";

const quiet: SwapKnobs = { startsAsStandby: true, swapEvery: never, disasterEvery: never, remoteFailoverEvery: never };
const under = (swaps: Partial<SwapKnobs>) => ({
  ...livePrimary,
  faultsMs: 15 * leaseMs,
  shipMeanMs: 30,
  nodeMaintenanceEveryMs: never,
  restartInPlaceEveryMs: never,
  adoptsFirstNode: false,
  drains: false,
  swaps: { ...quiet, ...swaps },
});
const swapping = under({ swapEvery: 2 });
const lagging = { dataPartitionEveryMs: leaseMs / 2, dataPartitionForMs: 3 * leaseMs };
const upstream = "src/control/standby-cluster/upstream.js";
const offer = "src/control/standby-cluster/offer.js";
const apply = "src/control/standby-cluster/apply.js";

export const standby: readonly Mutant[] = [
  bug(
    "standby-follows-rollback",
    "16",
    "Any loss of WAL in the upstream counts as a failover.",
    "src/control/standby-cluster/consent.js",
    { ".some(isLostBy)": ".length" },
    under({ remoteRollbackEvery: 2 }),
  ),
  exposedBy(
    upstreamReusesTimeline,
    bug(
      "standby-notices-lost-source-late",
      "16",
      "A standby leader that has stopped streaming checks its source no sooner than one that streams.",
      "src/agent/failover/tracker.js",
      { "stage.source !== null && !serverMonitor.isStreaming": "false", "stage.wasConnected = true": "void 0" },
    ),
  ),
  exposedBy(
    upstreamReturnsQuickly,
    bug(
      "standby-reconnects-unchecked",
      "16",
      "A standby leader lets its receiver reconnect until a survey finds that the source has changed.",
      "src/agent/failover/tracker.js",
      { "stage.wasConnected = true": "void 0" },
    ),
  ),
  exposedBy(
    offerUsedOnce,
    bug("standby-reuses-offer", "16", "An offer can be used again after a promotion.", offer, {
      "compareTokens(successorToken, beganAt(standby)) < 0": "false",
    }),
  ),
  exposedBy(
    offerAfterForcedPromotion,
    bug("standby-infers-used-offer", "16", "Whether an offer was used is inferred from terms.", offer, {
      "successorToken !== undefined": "false",
    }),
  ),
  exposedBy(
    offerTakenBack,
    bug(
      "standby-vouches-alone",
      "16",
      "A node confirms its cluster's offer without asking a majority.",
      "src/agent/standby-cluster/role-report.js",
      { "context.confirmState?.()": "true" },
    ),
  ),
  bug(
    "standby-promoted-before-replay",
    "16",
    "A cluster is promoted before it has the upstream's last WAL.",
    upstream,
    { " && compareLsn(own.lsn, lsn) >= 0": "" },
    { ...swapping, shipMeanMs: 600 },
  ),
  exposedBy(
    offerToThirdCluster,
    bug("standby-takes-any-offer", "16", "A cluster takes an offer that names another.", offer, {
      "cluster?.handedOver?.to !== state.clusterId": "!cluster?.handedOver",
    }),
  ),
  bug(
    "standby-demoted-before-release",
    "16",
    "A cluster offers the primary role before its primary has stopped.",
    apply,
    {
      "return accept(note({ ...state, handover }, command, place, from, name, text), { ok: true, token: from });":
        'return accept(afterRelease({ ...state, handover }, command, place, "0/1"));',
    },
    under({ startsAsStandby: false, swapEvery: 1 }),
  ),
  bug(
    "standby-tokens-not-raised",
    "16",
    "A promoted cluster's tokens are older than the upstream's markers.",
    apply,
    { "firstTerm - place.term": "0" },
    swapping,
  ),
  bug(
    "standby-trusts-foreign-marker",
    "16",
    "The upstream's marker is compared with this cluster's tokens.",
    "src/control/standby-cluster/origin.js",
    { "if (standby !== undefined) return null;": "" },
    under({ remoteFailoverEvery: 2 }),
  ),
  exposedBy(
    offerOnLostNode,
    bug(
      "standby-successor-lacks-offer",
      "16",
      "The successor of the first primary lacks the upstream's last WAL.",
      "src/control/failover/election/ballot.js",
      { "if (origin === undefined)": "if (true)" },
    ),
  ),
  exposedBy(
    offerAndLaterTimeline,
    bug(
      "standby-successor-on-later-timeline",
      "16",
      "Any node that seems to be past the upstream's last WAL can succeed the first primary.",
      "src/control/standby-cluster/origin.js",
      { "!wasChosen(state, id)": "false" },
    ),
  ),
  exposedBy(
    offerAndEqualPosition,
    bug(
      "standby-successor-not-compared",
      "16",
      "A node counts as having the upstream's last WAL because it has the same timeline number and LSN.",
      "src/control/standby-cluster/origin.js",
      { "compareTokens(pointedAt, lastStandbyToken(origin, history)) < 0": "false" },
    ),
  ),
  exposedBy(
    upstreamReusesTimeline,
    bug(
      "standby-trusts-timeline-numbers",
      "16",
      "Timelines with the same number and switch point count as the same.",
      "src/agent/standby-cluster/compare.js",
      { "(await access.hasSameWal(own, source, point)) !== false": "true" },
    ),
  ),
  bug(
    "standby-slot-at-leader",
    "16",
    "The upstream's slot advances past WAL that the next standby leader needs.",
    upstream,
    { "if (compareLsn(lsn, position) < 0) position = lsn;": "" },
    { ...under({}), ...lagging },
  ),
  bug(
    "standby-slot-ignores-maintenance",
    "16",
    "The upstream's slot advances past WAL that a node in maintenance needs.",
    upstream,
    { "{ maintenance: _, ...member }": "member" },
    { ...under({}), ...lagging, nodeMaintenanceEveryMs: leaseMs },
  ),
  exposedBy(
    reinitAfterDemotion,
    bug(
      "standby-reinit-destroys-offer",
      "16",
      "A reinit replaces the only copy of a demoted cluster's last WAL.",
      upstream,
      { "comparePoints(point, standby.handedOver) < 0": "false" },
    ),
  ),
  exposedBy(
    witnessLeadsStandbyCluster,
    bug(
      "standby-lease-not-proposed",
      "16",
      "The standby leader does not propose the declared lease.",
      "src/agent/membership/member-record.js",
      { "state.standby?.leader ?? ": "" },
    ),
  ),
];
