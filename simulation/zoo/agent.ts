/** Bugs in src/agent, found by schedules that run the real agent. */

import { inheritedListOutlastsCrash } from "../scenarios/adoption.js";
import { slowPrePromote } from "../scenarios/hooks.js";
import { failoverAfterRenewal, leaderChangeBeforeGrant } from "../scenarios/leases.js";
import { staleFactsOfSource, suspicionOutlivesAgent } from "../scenarios/reclone-facts.js";
import { interruptedReinit } from "../scenarios/reinit.js";
import { bug, exposedBy, type Mutant } from "./mutant.js";
import { contested, failovers, isolated } from "./scenarios.js";

const slowNetwork = { ...failovers, roundTripMs: 700 };
const vetoes = { ...failovers, vetoChance: 0.5 };
const orphans = { ...isolated, postmasterCrashEveryMs: 4000, orphansLinger: 1 };
const accidents: Mutant["knobs"] = { ...failovers, outages: ["failedLogin", "rejectedReload"], outageEveryMs: 2000 };

export const agent: readonly Mutant[] = [
  bug(
    "agent-read-barrier-drops-late-answers",
    "5",
    "The startup read barrier ignores an answer if a newer request has been sent.",
    "src/agent/consensus/read-barrier.js",
    {
      "readIndex();": "this.asked = readIndex();",
      "confirmed({ index, token }) {":
        "confirmed({ index, token }) { if (token.sequence !== this.asked?.sequence) return false;",
    },
    slowNetwork,
  ),
  bug(
    "agent-role-hook-skips-start",
    "5",
    "on_role_change is not called for a standby that starts, or returns from a rewind.",
    "src/agent/server/hooks.js",
    { 'else if (inRecovery && last?.role !== "standby")': "else if (false)" },
  ),
  bug(
    "agent-role-hook-skips-promotion",
    "5",
    "on_role_change is not called when a standby becomes the primary.",
    "src/agent/server/hooks.js",
    { 'if (command === "") return;': 'if (command === "" || role === "primary") return;' },
  ),
  bug(
    "agent-pre-promote-fails-open",
    "3",
    "Only an exit code of pre_promote refuses a promotion; a timeout does not.",
    "src/agent/server/hooks.js",
    { "return failure === null ?": 'return !failure?.startsWith("exited") ?' },
    vetoes,
  ),
  bug(
    "agent-promotes-before-hook",
    "3",
    "Recovery ends before pre_promote has answered.",
    "src/agent/failover/promote.js",
    { "!hooks.mayVeto && (list": "(list" },
    vetoes,
  ),
  bug(
    "agent-promotion-not-awaited",
    "7",
    "The server is promoted before the promotion is on disk.",
    "src/agent/failover/promote.js",
    { "await this.#options.record.savePromotion": "void this.#options.record.savePromotion" },
  ),
  bug(
    "agent-marker-not-awaited",
    "3",
    "The server opens while its marker is still being written.",
    "src/agent/failover/promote.js",
    {
      "server.writeMarker(marker).then(() => true)": "(server.writeMarker(marker).catch(() => {}), true)",
    },
  ),
  bug(
    "agent-fork-not-recorded",
    "6",
    "In quorum mode the switch point is never proposed, so no standby follows.",
    "src/agent/failover/promote.js",
    { 'await this.#options.propose({ type: "marked", token, ...fork });': "" },
    failovers,
  ),
  exposedBy(
    slowPrePromote,
    bug(
      "agent-promotion-wait-not-sent",
      "2",
      "The leader is not told that a promotion is waiting for a hook or a repair.",
      "src/agent/node-report.js",
      { "node.reconciler.promotionWait": "null" },
    ),
  ),
  bug("agent-pledge-not-written", "7", "A pledge is kept only in memory.", "src/agent/server/node-record.js", {
    "writeNodeState(next)": 'writeNodeState({ ...next, pledge: "0.0" })',
  }),
  bug(
    "agent-upstream-not-awaited",
    "7",
    "A standby is repointed before its new upstream is on disk.",
    "src/agent/failover/follow.js",
    { "await this.#record.savePointedAt(token)": "void this.#record.savePointedAt(token)" },
  ),
  bug(
    "agent-rejoin-not-recorded",
    "7",
    "A rejoin starts without a record that the node's WAL no longer counts.",
    "src/agent/failover/rejoin.js",
    { "await record.saveRejoin(action.token);": "" },
    failovers,
  ),
  exposedBy(
    staleFactsOfSource,
    bug(
      "reclone-on-stale-facts",
      "invariant last-copy-is-kept",
      "Stale facts permit a re-clone.",
      "src/control/values/node-facts.js",
      { "facts.areStale !== true": "true" },
    ),
  ),
  exposedBy(
    suspicionOutlivesAgent,
    bug(
      "suspicion-not-stored",
      "invariant last-copy-is-kept",
      "A restart ends the suspicion of a source.",
      "src/agent/failover/reclone-guard.js",
      { "await record.saveSuspicion(this.#suspicion);": "" },
    ),
  ),
  bug(
    "agent-follows-instead-of-rejoin",
    "5",
    "A diverged node follows the new primary without a rewind.",
    "src/agent/failover/reconciler.js",
    {
      "return this.#rejoiner.rejoin(action);":
        "this.#reportLoss(action); return this.#upstream.follow(action.token, action.primary.dsn);",
    },
    failovers,
  ),
  bug(
    "agent-reconciler-stops-after-error",
    "5",
    "The reconciler never runs again after a failed step.",
    "src/agent/failover/reconciler.js",
    { "this.#running = false; this.#serverMonitor.markStale();": "this.#serverMonitor.markStale();" },
    accidents,
  ),
  bug(
    "agent-demotion-keeps-server",
    "5",
    "A replaced primary is fenced but not stopped.",
    "src/agent/failover/reconciler.js",
    { "return this.#shutdown.demote(action.awaitsWal && (() => this.#awaitWalWriter()));": "return;" },
    contested,
  ),
  bug(
    "agent-lease-restamped",
    "4.2",
    "The lease counts from the confirmation instead of the request.",
    "src/agent/server/lease.js",
    {
      ".renew(token, stampNs, leaseMs, this.#options.state().durability.mode)":
        ".stamp().then((now) => this.#options.link.renew(token, now, leaseMs))",
    },
    { ...isolated, supervisorMeanMs: 250 },
  ),
  bug(
    "agent-lease-too-long",
    "4.1",
    "The holder extends its lease for longer than the leader waits.",
    "src/agent/server/lease.js",
    { ".renew(token, stampNs, leaseMs,": ".renew(token, stampNs, 2 * leaseMs," },
    isolated,
  ),
  bug(
    "agent-renews-without-leader",
    "4.2",
    "A holder that knows no Raft leader confirms its own renewal.",
    "src/agent/server/lease.js",
    { 'this.#problems.warn("could not renew the lease: no Raft leader is known");': "this.confirmed(token, stampNs);" },
    isolated,
  ),
  exposedBy(
    failoverAfterRenewal,
    bug(
      "agent-grant-not-delayed",
      "4.1",
      "The leader grants a lease without asking whether the previous one has expired.",
      "src/agent/failover/leader-loop.js",
      { "this.#grantor.mayGrant(state, now)": '{ ok: true, why: "" }' },
    ),
  ),
  exposedBy(
    leaderChangeBeforeGrant,
    bug(
      "agent-new-leader-does-not-wait",
      "4.2",
      "A new leader assumes that the leases of its predecessors have expired.",
      "src/agent/failover/leader-loop.js",
      { "electionElapsedMs: status.electionElapsedMs, });": "electionElapsedMs: 1e9 });" },
    ),
  ),
  bug(
    "agent-release-with-orphans",
    "4.3",
    "The lease is released before the backends of a dead postmaster have exited.",
    "src/agent/server-exit.js",
    { "const haveEnded = () =>": "const haveEnded = () => true ??" },
    orphans,
  ),
  bug(
    "agent-sync-list-not-set",
    "6",
    "The synchronous standbys are recorded as set, but the server is not told.",
    "src/agent/server/sync-standbys.js",
    {
      "this.#inheritedAcks = await this.#server.setSyncList(list, deadlineMs, onProgress);": "",
      "return hadMismatch && !matches;": "return false;",
    },
    failovers,
  ),
  exposedBy(
    inheritedListOutlastsCrash,
    bug(
      "agent-settles-under-inherited-list",
      "6",
      "A set is settled although non-members can still confirm commits.",
      "src/control/failover/node.js",
      {
        "sync.inheritedAcks !== undefined && list.acks > 0": "false",
        "sync.inheritedAcks !== undefined && state.durability.acks > 0": "false",
      },
    ),
  ),
  bug(
    "agent-slot-of-other-token",
    "5",
    "A standby asks for a slot that is named after another promotion.",
    "src/agent/failover/follow.js",
    { "= memberSlotName(selfId, token)": "= memberSlotName(selfId, this.#serverMonitor.last?.markerToken ?? token)" },
  ),
  bug(
    "agent-driver-sends-before-sync",
    "7",
    "Votes and acknowledgements are sent before the Raft log is durable.",
    "src/agent/consensus/raft-driver.js",
    { "of ready.messages)": "of [...ready.messages, ...ready.messagesAfterPersist])" },
  ),
  bug(
    "agent-driver-skips-hard-state",
    "7",
    "A change of term or vote is written only together with entries.",
    "src/agent/consensus/raft-driver.js",
    { "return ready.hardState !== undefined ||": "return" },
  ),
  bug(
    "agent-driver-ignores-stored-snapshot",
    "7",
    "A restarted agent starts from an empty state instead of its snapshot.",
    "src/agent/consensus/raft-driver.js",
    { "snapshot.data.length > 0 ?": "snapshot.index === 1 ?" },
    failovers,
    { compactEvery: 3 },
  ),
  bug(
    "agent-position-not-reported",
    "3",
    "Position reports reach the leader only from its own node.",
    "src/agent/router.js",
    { "leader.report(from,": "if (from === this.#options.selfId) leader.report(from," },
    failovers,
  ),
  exposedBy(
    interruptedReinit,
    bug(
      "agent-keeps-interrupted-reinit",
      "5",
      "The order of an interrupted reinit stays until the next start.",
      "src/agent/agent.js",
      { "lifecycle.order !== undefined": "false" },
    ),
  ),
];
