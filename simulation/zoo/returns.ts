/** Bugs that let a returning node lose commits or serve wrong rows. */
import {
  bestNodeCannotHandOver,
  copyOutsideSet,
  pagesOutliveWal,
  rewindAfterCrashRecovery,
  shortStandby,
  slowRecoveryAfterPowerFailure,
  unrecordedOpening,
} from "../scenarios/returns.js";
import { bug, exposedBy, type Mutant } from "./mutant.js";

const commits = "invariant quorum-keeps-commits";
const rows = "invariant data-follows-wal";
const admit = "src/control/failover/election/admit.js";
const node = "src/control/failover/node.js";

export const returns: readonly Mutant[] = [
  exposedBy(
    pagesOutliveWal,
    bug(
      "reclone-is-skipped",
      rows,
      "A node that was never promoted again keeps its data in spite of a re-clone.",
      "src/lifecycle/repair.js",
      {
        'if (order.method === "rebuild")':
          'if (order.method === "rebuild") return { type: "keep", kept: "unchanged" }; if (false)',
      },
    ),
  ),
  exposedBy(
    pagesOutliveWal,
    bug(
      "pages-are-not-read",
      rows,
      "A crashed primary is trusted unless another node remembers more of its WAL.",
      "src/control/failover/data-check.js",
      { "dataNodes < 2": "true" },
    ),
  ),
  exposedBy(
    bestNodeCannotHandOver,
    bug(
      "promotes-pages-ahead",
      rows,
      "A node is promoted although its data files are ahead of its WAL.",
      "src/control/failover/election/ballot.js",
      { "report.dataCheck === undefined": "true" },
    ),
  ),
  exposedBy(
    rewindAfterCrashRecovery,
    bug(
      "follows-after-crash-recovery",
      rows,
      "A server streams in the run that began with crash recovery, so that its minimum recovery point stands still.",
      node,
      { "if (server.ranCrashRecovery === true)": "if (false)" },
    ),
  ),
  exposedBy(
    slowRecoveryAfterPowerFailure,
    bug(
      "recovering-node-is-given-up",
      commits,
      "An election gives up a member that is heard, and still recovers.",
      admit,
      {
        "(heard?.receivedAtMs ?? phaseSinceMs)": "phaseSinceMs",
      },
    ),
  ),
  exposedBy(
    copyOutsideSet,
    bug("only-the-set-is-awaited", commits, "A restarted primary does not wait for a copy outside the set.", admit, {
      "heard !== undefined && isRecovering(heard.gossip)": "false",
    }),
  ),
  exposedBy(
    unrecordedOpening,
    bug(
      "opening-is-forgotten",
      commits,
      "A promotion counts as unopened unless the log says otherwise.",
      "src/control/failover/lineage/lineage.js",
      { "tokensEqual(token, openedUnder)": "false" },
    ),
  ),
  exposedBy(
    shortStandby,
    bug(
      "recovery-point-is-ignored",
      commits,
      "A standby vouches for a position before its minimum recovery point.",
      admit,
      {
        "report.damagedUpTo === undefined) {": "true) {",
        '(isAgainstWriter && report?.dataCheck === "short" && report.damagedUpTo) || claim.lsn': "claim.lsn",
      },
    ),
  ),
];
