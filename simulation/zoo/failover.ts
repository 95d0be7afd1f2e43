/** Bugs in the failover protocol, found by schedules that run the real agent. */

import { slowPrePromote } from "../scenarios/hooks.js";
import { failoverAfterRenewal, leaderChangeBeforeGrant } from "../scenarios/leases.js";
import {
  confirmingStandbyIsCopied,
  confirmingStandbyIsDown,
  onlyLastPrimaryReports,
  restartWithOutdatedSet,
  standbyOutsideSet,
} from "../scenarios/quorum.js";
import { pausedJudge, stalledAgent } from "../scenarios/silence.js";
import { bypassedTimeline, unmarkedTimeline } from "../scenarios/timelines.js";
import { foreverMs } from "../world/conditions/knobs.js";
import { bug, exposedBy, type Mutant } from "./mutant.js";
import { contested, crashesAt, failovers, forks, isolated, lagging, never, setChanges } from "./scenarios.js";

/** Extreme clock drift, and no delays that would hide an early grant. */
const tightTiming = {
  clockRateBound: 0.01,
  clockExtremes: true,
  tickJitter: 0,
  delayMeanMs: 0.2,
  syncMeanMs: 0.1,
  writeMeanMs: 0.05,
};

export const failover: readonly Mutant[] = [
  exposedBy(
    failoverAfterRenewal,
    bug(
      "lease-without-drift",
      "4.1",
      "The leader waits D, without allowing for clock drift.",
      "src/control/failover/lease.js",
      { "Math.ceil((leaseMs * 101) / 99)": "leaseMs" },
      {},
      tightTiming,
    ),
  ),
  exposedBy(
    leaderChangeBeforeGrant,
    bug(
      "lease-without-hold",
      "4.2",
      "A new leader does not wait for the leases of its predecessors.",
      "src/control/failover/lease.js",
      { "Math.max(0, waitOutMs - electionElapsedMs)": "0" },
    ),
  ),
  exposedBy(
    failoverAfterRenewal,
    bug(
      "lease-accepted-not-counted",
      "4.1",
      "A leader does not wait for the renewals that it accepted itself.",
      "src/control/failover/lease.js",
      { "(this.#lastAcceptedMs ?? Number.NEGATIVE_INFINITY) + waitOutMs": "0" },
    ),
  ),
  exposedBy(
    failoverAfterRenewal,
    bug(
      "lease-granted-early",
      "4.1",
      "The wait for the old lease ends a tenth too soon.",
      "src/control/failover/lease.js",
      { "if (now > waitUntilMs)": "if (now > waitUntilMs - state.leaseMs / 10)" },
    ),
  ),
  exposedBy(
    stalledAgent,
    bug(
      "failover-during-lease",
      "2",
      "A failover begins, and stops the standbys, while the primary can still acknowledge commits.",
      "src/control/failover/silence.js",
      { "if (now <= leaseEndMs)": "if (now <= leaseEndMs - leaseMs / 10)" },
    ),
  ),
  exposedBy(
    pausedJudge,
    bug(
      "pause-counts-as-silence",
      "2",
      "A leader blames the primary for its own pause.",
      "src/control/failover/silence.js",
      {
        "if (quorumContactMs - this.#lastContactMs > longestGapMs)": "if (false)",
      },
    ),
  ),
  bug(
    "lease-without-round",
    "4.2",
    "Renewals are confirmed without a quorum round.",
    "src/agent/failover/leader-loop.js",
    {
      "this.#grantor.roundStarted(round, [{ from, token, stampNs }]);":
        'this.#options.outbox.send(from, { kind: "renewed", token, stampNs });',
    },
    isolated,
    tightTiming,
  ),
  exposedBy(
    leaderChangeBeforeGrant,
    bug(
      "grant-to-promoted",
      "4.4",
      "A leader that is elected after the choice takes the chosen node for the holder, and grants at once.",
      "src/control/failover/lease.js",
      {
        "if (state.lastGranted === null) return { ok: true,":
          "if (state.lastGranted === null || state.current.term < this.#leadership.term) return { ok: true,",
      },
    ),
  ),
  bug(
    "no-hold-in-quorum-mode",
    "4",
    "In quorum mode, the leader does not wait for the old lease.",
    "src/control/failover/lease.js",
    {
      "if (state.lastGranted === null) return { ok: true,":
        "if (state.lastGranted === null || state.durability.inForce !== null) return { ok: true,",
    },
    { ...contested, quorum: true },
    tightTiming,
  ),
  bug(
    "unopened-lease-not-waited",
    "4.4",
    "The leader does not wait for the lease of a node that never opened.",
    "src/control/failover/lease.js",
    {
      "if (state.lastGranted === null) return { ok: true,":
        "if (state.lastGranted === null || state.promotions.at(-2)?.forkLsn === null) return { ok: true,",
    },
    { ...isolated, operatorEveryMs: 400, promoteMeanMs: 3000 },
    tightTiming,
  ),
  bug(
    "lease-settled-early",
    "4.5",
    "A holder reports a shorter lease while its deadline still stems from the longer one.",
    "src/control/failover/lease.js",
    { "isLast: false": "isLast: true" },
    { ...isolated, leaseChangeEveryMs: 2000, pauseFaultsAfterMs: 20_000 },
  ),
  bug(
    "releases-live-lease",
    "invariant release-is-final",
    "A switchover releases the lease without fencing the server.",
    "src/agent/server/shutdown.js",
    { "async stopForSwitchover(receivers) {": 'async stopForSwitchover(receivers) { return "0/0";' },
    { ...contested, contestedEveryMs: never, operatorEveryMs: 500 },
  ),
  bug(
    "holds-released-token",
    "invariant release-is-final",
    "A restarted primary uses its old token again.",
    "src/control/failover/node.js",
    { "if (server.inRecovery && tokensEqual(input.promotedUnder, token))": "if (false)" },
    // In quorum mode, another rule usually gives up the token too.
    { ...failovers, quorum: false, serverRestartMeanMs: 50, recoveryMeanMs: 5 },
  ),
  bug(
    "no-pledge",
    "3",
    "A standby reports its position while it still streams from a live primary.",
    "src/agent/failover/pledge.js",
    {
      "const result = await this.#options.server.pledge({":
        "const result = ((_) => ({ ...serverMonitor.last, lsn: serverMonitor.last.replayLsn, lastPrimaryLsn: null }))({",
    },
    { ...contested, quorum: true, shipMeanMs: 5 },
  ),
  bug(
    "follows-past-pledge",
    "5",
    "A restarted agent follows a primary that is older than its pledge.",
    "src/control/failover/node.js",
    { "newer(pledge) ||": "" },
    crashesAt("report is sent"),
    { restartMeanMs: 20 },
  ),
  bug(
    "lsn-only",
    "3",
    "The highest LSN wins, whatever its marker.",
    "src/control/failover/election/evidence.js",
    { "compareMarkers(a.token, b.token) || ": "" },
    {
      ...failovers,
      profile: "tails",
      doubleFailoverEveryMs: 1500,
      firstFailoverMs: never,
      noiseEveryMs: 30,
      shipRecords: 3,
      shipMeanMs: 100,
      dataPartitionEveryMs: 1500,
    },
  ),
  bug(
    "repointed-counts",
    "3",
    "A standby reports its upstream's token instead of the marker that it has replayed.",
    "src/agent/failover/pledge.js",
    { "token: result.markerToken,": "token: record.pointedAt," },
    {
      ...lagging,
      shipMeanMs: 300,
      shipRecords: 1,
      primaryFaultEveryMs: 1500,
      serverRestartMeanMs: 3000,
      pauseFaultsAfterMs: 15_000,
    },
  ),
  exposedBy(
    confirmingStandbyIsDown,
    bug("one-fewer-position", "3", "An election needs one position too few.", "src/control/durability/rules.js", {
      "export function neededPositions(":
        "export const neededPositions = (set) => Math.max(1, needed(set) - 1); function needed(",
    }),
  ),
  exposedBy(
    confirmingStandbyIsCopied,
    bug(
      "rejoining-counts",
      "invariant rejoining-has-no-position",
      "In quorum mode, the answer of a rejoining node counts as a position.",
      "src/control/failover/election/admit.js",
      {
        "ceiling: null, remark: report?.kind":
          'ceiling: report?.kind === "rejoining" ? { token: null, lsn: "0/0" } : null, remark: report?.kind',
      },
    ),
  ),
  exposedBy(
    onlyLastPrimaryReports,
    bug(
      "no-holder-rule",
      "3",
      "The last primary's report is not sufficient alone.",
      "src/control/failover/election/suffice.js",
      { "if (hasEveryCommit(admitted, point))": "if (false)" },
    ),
  ),
  bug(
    "nofailover-skipped",
    "3",
    "The best position is ignored if its node is tagged nofailover.",
    "src/control/failover/election/choose.js",
    { "highest(ballot.candidates)": "highest(ballot.eligible) ?? highest(ballot.candidates)" },
    { ...setChanges, nofailoverShare: 1, reloadMeanMs: 1000 },
  ),
  bug(
    "keeps-old-reports",
    "3",
    "Reports for an earlier token count in the current election.",
    "src/agent/failover/leader-loop.js",
    { "this.#reports = new Map();": "" },
    { ...isolated, operatorEveryMs: 400, promoteMeanMs: 3000 },
  ),
  bug(
    "marker-unreadable",
    "3",
    "A standby cannot read its marker.",
    "src/postgres/replication/marker-reader.js",
    {
      "async find(":
        "async find(at, expected) { return at.inRecovery ? null : this.original(at, expected); } async original(",
    },
    failovers,
  ),
  bug(
    "no-proof-in-set-change",
    "6",
    "A set change completes before the new standbys have the earlier commits.",
    "src/agent/server/sync-standbys.js",
    { "while (!(await this.#server.isFlushedBy(list, lsn)))": "while (false)" },
    setChanges,
  ),
  exposedBy(
    standbyOutsideSet,
    bug(
      "list-before-commit",
      "6",
      "The primary accepts confirmations from standbys that are not in the committed set.",
      "src/control/failover/node.js",
      {
        "wantedList(state.durability, selfId) : null":
          "{ ...wantedList(state.durability, selfId), members: [1, 2, 3].filter((id) => id !== selfId) } : null",
      },
    ),
  ),
  bug(
    "opens-before-proof",
    "invariant open-after-proof",
    "A server opens before its marker is on enough standbys.",
    "src/control/failover/node.js",
    { "if (sync.provenLsn === null)": "if (isOpen && sync.provenLsn === null)" },
    { ...lagging, readEveryMs: 50, noiseEveryMs: 50, serverRestartMeanMs: 3000, primaryFaultEveryMs: 2000 },
  ),
  bug(
    "list-after-opening",
    "6",
    "A new primary opens first and sets its synchronous standbys afterwards.",
    "src/control/failover/node.js",
    { "list: listOf(input), text": "list: null, text", "preparedList(input, token) ??": "" },
    { ...lagging, reloadMeanMs: 2000, primaryFaultEveryMs: 2000 },
  ),
  bug(
    "target-kept",
    "invariant primary-in-set",
    "A set change continues towards a set without the new primary.",
    "src/control/durability/rules.js",
    { "durability.target?.members.includes(node) === true ? durability.target : null": "durability.target" },
    { ...setChanges, reloadMeanMs: 1000 },
  ),
  exposedBy(
    restartWithOutdatedSet,
    bug(
      "trusts-old-state",
      "5",
      "A restarted agent acts on its stored state before it has caught up.",
      "src/control/failover/node.js",
      { 'if (!input.caughtUp) return none("waiting': 'if (false) return none("waiting' },
    ),
  ),
  bug(
    "judges-by-timeline",
    "5",
    "A node follows if its timeline has the same number as the new primary's.",
    "src/control/failover/lineage/lineage.js",
    { "if (sameNumber !== undefined) {": "if (sameNumber !== undefined) { return unlessDiverged;" },
    {
      ...crashesAt("marker"),
      quorum: false,
      flushMeanMs: 0.2,
      serverRestartMeanMs: 15_000,
      pauseFaultsAfterMs: 12_000,
      primaryFaultEveryMs: never,
      operatorEveryMs: 1500,
    },
    { nodes: 5 },
  ),
  exposedBy(
    unmarkedTimeline,
    bug(
      "fork-of-last-timeline",
      "5",
      "The recorded switch point ignores an unmarked promotion before it.",
      "src/agent/failover/promote.js",
      { "return promotionOf(this.#options.state(), parent)?.timeline ?? null;": "return null;" },
    ),
  ),
  bug(
    "waits-for-opened",
    "5",
    "Standbys follow only after the opening, which waits for them.",
    "src/control/failover/node.js",
    { "if (timeline === null || forkLsn === null) {": 'if (state.phase.kind !== "steady") {' },
    failovers,
  ),
  bug(
    "no-open-timeout",
    "2",
    "The leader waits indefinitely for a promoted node to open.",
    "src/control/failover/leader.js",
    { "overdueMs <= 0 || hasDeclined(input)": "true" },
    {
      ...failovers,
      hangingPromoteChance: 1,
      promoteHangMs: foreverMs,
      primaryFaultEveryMs: never,
      unresponsiveTimeoutMs: foreverMs,
    },
  ),
  exposedBy(
    slowPrePromote,
    bug(
      "waiting-holder-replaced",
      "2",
      "The open timeout keeps running while the holder waits for pre_promote or a repair.",
      "src/control/failover/holder.js",
      { "Math.max(input.phaseSinceMs, last.atMs)": "input.phaseSinceMs" },
    ),
  ),
  bug(
    "fork-segment-incomplete",
    "invariant switch-segment-survives",
    "A standby starts with a partial copy of the new timeline's first segment.",
    "src/postgres/wal/switch-segment.js",
    { "return forks.slice(from).flatMap(": "return [].flatMap(" },
    { ...forks, quorum: false, shipMeanMs: 500, shipRecords: 1000, maintenanceEveryMs: 1000, serverRestartMeanMs: 300 },
  ),
  bug(
    "unreached-parent",
    "invariant history-is-true",
    "A history file names a timeline that its server never reached.",
    "src/postgres/wal/timeline-history.js",
    { "if (left < 0) return history;": "return history;" },
    { ...forks, quorum: false, shipRecords: 3, shipMeanMs: 300, hostCrashEveryMs: never, operatorEveryMs: 1500 },
    { nodes: 5 },
  ),
  exposedBy(
    bypassedTimeline,
    bug(
      "bypassed-parent",
      "invariant history-is-true",
      "A history file names a timeline whose switch point its server replayed past.",
      "src/postgres/wal/timeline-history.js",
      { "return (forkOf(history, timeline) ?? lsn) < lsn;": "return false;" },
    ),
  ),
  bug(
    "stuck-at-switch-point",
    "17",
    "A standby that targets an abandoned timeline is never restarted.",
    "src/control/failover/repair.js",
    { "return receiverWaitsForMs >= stuckMs;": "return false;" },
    { ...forks, quorum: false, shipRecords: 3, shipMeanMs: 300, hostCrashEveryMs: never, operatorEveryMs: 1500 },
    { nodes: 5 },
  ),
  bug(
    "rejecting-without-position",
    "17",
    "A standby that rejects connections never reports a position.",
    "src/control/failover/lineage/lineage.js",
    { "if (own === null || timeline === null)": "if (true)" },
    { ...failovers, rejectConnectionsChance: 1, totalRestartEveryMs: 6000, serverRestartMeanMs: 100 },
  ),
  bug(
    "rejoin-note-ignored",
    "5",
    "A node still counts as rejoining after prepare has left its data unchanged.",
    "src/agent/failover/rejoin.js",
    { "if (state.rejoin !== note.token)": "if (true)" },
    { ...failovers, reinitEveryMs: 1500, recoveryMeanMs: 1000 },
  ),
  bug(
    "joins-other-database",
    "1",
    "A node formats its state directory for a cluster with another system identifier.",
    "src/agent/membership/bootstrap.js",
    { "if (info.systemIdentifier !== config.server.systemIdentifier)": "if (false)" },
    { ...failovers, profile: "joins" },
  ),
  bug(
    "larger-cluster-steps-down",
    "7",
    "After two uses of force-quorum, the larger cluster stops.",
    "src/agent/membership/split-brain.js",
    { "ahead > 0": "ahead < 0" },
    { wasForced: true },
  ),
];
