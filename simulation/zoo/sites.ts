/** Bugs in quorum rules, the preferred site and cascading. */

import type { ConfigDocument } from "../../src/control/state/config.js";
import { laggingStandbyKeepsSecondCopy } from "../scenarios/sick-nodes.js";
import { cascadeLoop, promotionInOtherSite, taggedSecondSite } from "../scenarios/sites.js";
import { bug, exposedBy, type Mutant } from "./mutant.js";
import { lagging } from "./scenarios.js";

const under = (document: ConfigDocument) => ({ ...lagging, sites: { document, cascades: false } });
const required = under({ quorum: { second_site: "required" } });
const syncSet = "src/control/failover/quorum/sync-set.js";

/** The leader almost always corrects a wrong set before the new primary opens, which masks such a bug. */
function withoutEarlySetChange(mutant: Mutant): Mutant {
  const find = "if (!renews(input))";
  const replace = 'if (!renews(input) || (state.phase.kind !== "steady" && durability.inForce !== null))';
  return {
    ...mutant,
    patches: [...mutant.patches, { file: "src/control/failover/quorum/set-change.js", find, replace }],
  };
}

export const sites: readonly Mutant[] = [
  bug(
    "site-local-standbys-suffice",
    "6",
    "The list has as many local standbys as acknowledgements.",
    syncSet,
    { ".slice(0, acks - 1)": ".slice(0, acks)" },
    required,
  ),
  bug(
    "site-required-falls-back",
    "6",
    "A required second site is given up when it is lost.",
    syncSet,
    { 'if (policy.second_site === "required" || ': "if (" },
    required,
  ),
  exposedBy(
    taggedSecondSite,
    bug(
      "site-required-yields-to-tags",
      "6",
      "Local standbys replace a required second site whose standbys are tagged nosync.",
      "src/control/failover/quorum/set-change.js",
      { "?? setDespiteTags(state, policy, primary)": "" },
    ),
  ),
  exposedBy(
    promotionInOtherSite,
    withoutEarlySetChange(
      bug(
        "site-set-not-changed-at-promotion",
        "6",
        "A new primary keeps the synchronous set of the other site.",
        syncSet,
        {
          "const policy = quorumPolicy(state); if (!hasSet(state.durability) ||":
            "const policy = quorumPolicy(state); if (state.durability.members.includes(chosen.id) || !hasSet(state.durability) ||",
        },
      ),
    ),
  ),
  bug(
    "site-reserve-counts",
    "6",
    "The position of a standby outside the set counts towards an election.",
    "src/control/failover/election/ballot.js",
    {
      "members: state.durability.members,":
        "members: [...new Set([...state.durability.members, ...candidates.map(({ node }) => node)])],",
    },
    {
      ...required,
      outages: ["failedLogin"],
      outageEveryMs: 2000,
      outageMeanMs: 3000,
      shipMeanMs: 400,
      shipRecords: 3,
      witnesses: 1,
    },
    { nodes: 5, initialVoters: 5 },
  ),
  bug(
    "site-preferred-when-behind",
    "3",
    "The preferred site wins although it lacks commits.",
    "src/control/failover/election/choose.js",
    {
      "const level = eligible.filter((candidate) => comparePoints(candidate, first) === 0);":
        "const level = [...eligible].sort((a, b) => byRank(input, { ...a, token: b.token, lsn: b.lsn }, b)).slice(0, 1);",
    },
    under({ sites: { preferred: "west" } }),
  ),
  bug(
    "site-strict-continues-alone",
    "6",
    "A strict primary falls back to one copy.",
    syncSet,
    { "policy.strict === true && acks === 0": "false" },
    { ...under({ quorum: { strict: true } }), witnesses: 1 },
  ),
  exposedBy(
    laggingStandbyKeepsSecondCopy,
    bug(
      "three-nodes-commit-alone",
      "6",
      "A new primary commits alone beside a standby that is still replaying.",
      "src/control/failover/quorum/second-copy.js",
      { "eligible.size >= leastDataNodes": "false" },
    ),
  ),
  exposedBy(
    cascadeLoop,
    bug(
      "site-cascade-loop",
      "5",
      "A cascaded node follows its tag wherever it leads.",
      "src/control/failover/sites/cascade.js",
      {
        "const ancestors = ancestorsOf(state, self);":
          "return state.members.find((one) => one !== self && one.name === self.tags.replicatefrom); const ancestors = [];",
      },
    ),
  ),
];
