/** Bugs that let one bad disk lose acknowledged commits in quorum mode. */
import {
  chosenStandbyForgets,
  shortOffer,
  shortRecovery,
  standbyForgets,
  standbyLosesUnreplayedWal,
} from "../scenarios/wal-loss.js";
import { bug, exposedBy, type Mutant } from "./mutant.js";

const rule = "invariant quorum-keeps-commits";
const admit = "src/control/failover/election/admit.js";

export const walLoss: readonly Mutant[] = [
  exposedBy(
    shortOffer,
    bug(
      "offer-proves-commits",
      rule,
      "The end of a crashed primary's offer proves that a standby has every commit.",
      admit,
      {
        "const final = offer?.isFinal":
          "if (offered) return { ceilings: [ceilingAt(node, offered)], walEnd: null }; const final = offer?.isFinal",
      },
    ),
  ),
  exposedBy(
    shortRecovery,
    bug(
      "recovered-primary-is-trusted",
      rule,
      "A primary's position after recovery suffices before the standbys have answered.",
      admit,
      {
        "if (mayBeContradicted(input, answers))": "if (false)",
      },
    ),
  ),
  exposedBy(
    standbyForgets,
    bug(
      "restarted-standby-is-trusted",
      rule,
      "A standby vouches for its position although it has not caught up since its start.",
      admit,
      {
        "stated.isUnverified === true": "false",
      },
    ),
  ),
  exposedBy(
    chosenStandbyForgets,
    bug(
      "promotes-after-restart",
      rule,
      "A node that has restarted since it was chosen is promoted without another report.",
      "src/control/failover/node.js",
      {
        "tokensEqual(input.pledgeAtStart ?? null, token)": "false",
      },
    ),
  ),
  exposedBy(
    standbyLosesUnreplayedWal,
    bug(
      "damaged-standby-counts",
      rule,
      "A standby vouches for its position although it has confirmed WAL that it cannot replay.",
      admit,
      {
        "report.damagedUpTo === undefined) {": "true) {",
      },
    ),
  ),
];
