/** Bugs that lose the commits of a primary whose host is healthy. */
import { lateConfirmation } from "../scenarios/leases.js";
import { unrecordedOpeningRejects } from "../scenarios/timelines.js";
import { preferredWins, unreadHandedWal } from "../scenarios/wal-handover.js";
import { bug, exposedBy, leaseMs, type Mutant } from "./mutant.js";
import { failovers, never } from "./scenarios.js";

const crashing = { ...failovers, profile: "crashes", crashRecoveryTimeoutMs: 10 * leaseMs, shipMeanMs: leaseMs / 5 };

export const crashes: readonly Mutant[] = [
  bug(
    "crashed-primary-not-awaited",
    "invariant crash-keeps-commits",
    "A standby is chosen at once, although the crashed primary has commits that it lacks.",
    "src/control/failover/election/elect.js",
    { "if (crash.waits)": "if (false)" },
    crashing,
  ),
  bug(
    "unknown-last-commit-counts-as-replicated",
    "invariant crash-keeps-commits",
    "The election waits only if the old primary has already reported where its commits end.",
    "src/control/failover/election/wait-for-commits.js",
    {
      "if (hasEveryCommit(admitted, chosen))":
        "if (!ceilingOf(admitted, holder.id) || hasEveryCommit(admitted, chosen))",
    },
    { ...crashing, orphansLinger: 1 },
  ),
  bug(
    "last-commit-read-under-lease",
    "invariant crash-keeps-commits",
    "The primary reads where its commits end while it can still acknowledge more.",
    "src/agent/failover/last-commit.js",
    { "isLast && hasLeaseEnded && ": "isLast && " },
    {
      ...crashing,
      shipMeanMs: leaseMs / 20,
      processCrashEveryMs: never,
      orphansLinger: 1,
      postmasterCrashEveryMs: leaseMs,
    },
  ),
  exposedBy(
    lateConfirmation,
    bug(
      "last-commit-final-on-arrival",
      "invariant crash-keeps-commits",
      "A last commit counts as final if it arrives after begin, although the primary may yet receive a confirmation.",
      "src/control/failover/election/admit.js",
      {
        "knownIndex >= (input.state.current?.index ?? Number.POSITIVE_INFINITY)":
          "input.gossip.get(node)?.receivedAtMs >= input.phaseSinceMs",
      },
    ),
  ),
  exposedBy(
    unrecordedOpeningRejects,
    bug(
      "unrecorded-marker-counts-as-unwritten",
      "invariant crash-keeps-commits",
      "A restarted primary that cannot read its marker reports its predecessor's, although it has acknowledged commits.",
      "src/control/failover/lineage/lineage.js",
      { "hasLeftRecovery && mayHaveOpened": "false" },
    ),
  ),
  exposedBy(
    unreadHandedWal,
    bug(
      "follows-with-unread-handed-wal",
      "5",
      "A standby follows the new primary before it has read the WAL that it was handed.",
      "src/control/failover/node.js",
      { "server.hasHandedWal === true": "false" },
    ),
  ),
  exposedBy(
    preferredWins,
    bug(
      "handover-not-awaited",
      "3",
      "The first standby that has the last commit is chosen, although the preferred one is about to be level.",
      "src/control/failover/election/wait-for-commits.js",
      { "handover !== null": "false" },
    ),
  ),
];
