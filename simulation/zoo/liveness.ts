/** Bugs that show only while a fault lasts. */
import { lostAddressOfPair, slowHandover } from "../scenarios/addresses.js";
import {
  longOutageOfPrimary,
  noStreamingAnywhere,
  standbysApart,
  strandedLeader,
  strandedPrimary,
  successorReducesSet,
} from "../scenarios/firewalls.js";
import {
  lagAfterPause,
  lagKnownToOneAgent,
  powerFailureWithStandbyCutOff,
  powerFailureWithStandbyDown,
} from "../scenarios/lag.js";
import { equallyHungVolumes, hungVolumeOf, refusedProbe } from "../scenarios/volumes.js";
import { bug, exposedBy, type Mutant } from "./mutant.js";

export const liveness: readonly Mutant[] = [
  exposedBy(
    powerFailureWithStandbyDown,
    bug(
      "unknown-lag-passes",
      "invariant lag-limit-holds",
      "A standby is promoted if no agent remembers the last primary.",
      "src/control/failover/election/loss.js",
      { "whyLagIsUnproven(input, chosen.report, hasAllOf)": "null" },
    ),
  ),
  exposedBy(
    powerFailureWithStandbyCutOff,
    bug(
      "old-sighting-counts",
      "invariant lag-limit-holds",
      "An agent that was cut off long ago vouches for the lag.",
      "src/control/failover/sightings.js",
      { "isUntilOutage: isHeardUntilOutage(input, heard, heardMs)": "isUntilOutage: true" },
    ),
  ),
  exposedBy(
    lagKnownToOneAgent,
    bug(
      "sighting-is-not-shared",
      "invariant lag-limit-holds",
      "A leader that has just started waits, although another agent knows the lag.",
      "src/control/failover/sightings.js",
      { "input.gossip.get(id)?.gossip.sighting": "undefined" },
    ),
  ),
  exposedBy(
    lagAfterPause,
    bug(
      "pause-forgets-lag",
      "invariant lag-limit-holds",
      "A failover that was paused waits, although a majority knows the lag.",
      "src/control/failover/sightings.js",
      { "isCovered && isFurthest(one)": "false" },
    ),
  ),
  exposedBy(
    hungVolumeOf("data", false),
    bug(
      "election-waits-for-hung-log",
      "3",
      "The last commit of a primary whose Raft log hangs never counts as final.",
      "src/control/failover/election/admit.js",
      { "heard?.lastCommit?.heardOf ?? 0": "0" },
    ),
  ),
  exposedBy(
    hungVolumeOf("data", true),
    bug(
      "hung-volume-goes-unnoticed",
      "invariant majority-makes-progress",
      "A primary whose data volume hangs stays, because its WAL volume works.",
      "src/agent/server/health.js",
      { "volumeStall: this.#tableVolumes.stall": "volumeStall: null" },
    ),
  ),
  exposedBy(
    equallyHungVolumes,
    bug(
      "standby-tests-only-its-wal",
      "9",
      "A standby whose data volume hangs like the primary's confirms that its storage responds.",
      "src/agent/server/health.js",
      { "await this.#tableVolumes.test();": "" },
    ),
  ),
  exposedBy(
    refusedProbe,
    bug(
      "refusal-counts-as-recovery",
      "9",
      "A primary that has given up takes the lease back when the fence refuses its commit probe.",
      "src/agent/server/health.js",
      { "!ignoresRefusal()": "true" },
    ),
  ),
  exposedBy(
    strandedPrimary,
    bug(
      "stranded-primary-stays",
      "invariant majority-makes-progress",
      "The primary stays although no standby can connect to it, and another node could commit.",
      "src/control/failover/leader.js",
      { "input.state.paused ? undefined : replacementOfStranded(input)": "undefined" },
    ),
  ),
  exposedBy(
    longOutageOfPrimary,
    bug(
      "returning-primary-counts-as-stranded",
      "2",
      "What the standbys reported during the primary's outage is held against it when it returns.",
      "src/control/failover/stranded.js",
      { "isJustBack(holder) || cutOff.every(isJustBack)": "false" },
    ),
  ),
  exposedBy(
    standbysApart,
    bug(
      "doctor-ignores-links-between-standbys",
      "invariant doctor-is-right",
      "Doctor counts the votes of nodes that cannot reach each other.",
      "src/control/diagnosis/outlook.js",
      { "linkedGroups(working)": "[working]" },
    ),
  ),
  exposedBy(
    noStreamingAnywhere,
    bug(
      "stranded-primary-moves-in-vain",
      "2",
      "The primary moves to a node that no standby can connect to either.",
      "src/control/failover/stranded.js",
      { " && canCommit(member)": "", ' && ownHandicapOf(input, member) === "fit"': "" },
    ),
  ),
  exposedBy(
    successorReducesSet,
    bug(
      "stranded-primary-needs-full-set",
      "invariant majority-makes-progress",
      "A successor must have enough standbys for the present set.",
      "src/control/failover/stranded.js",
      { "left.length >= majorityOf(voters.length)": "false" },
    ),
  ),
  exposedBy(
    strandedLeader,
    bug(
      "stranded-leader-stays",
      "invariant majority-makes-progress",
      "A primary whose commits wait keeps the Raft leadership.",
      "src/control/failover/quorum/set-change.js",
      { "members.length - late.length >= acks": "true" },
    ),
  ),
  exposedBy(
    slowHandover,
    bug(
      "unreachable-primary-is-chosen-again",
      "invariant majority-makes-progress",
      "A primary that nobody can connect to wins the election that should replace it.",
      "src/control/failover/election/choose.js",
      { "insteadOfUnreachable(input, recruit, shortlist, first)": "null" },
    ),
  ),
  exposedBy(
    lostAddressOfPair,
    bug(
      "unreachable-primary-commits-alone",
      "invariant majority-makes-progress",
      "A primary that has lost its address drops its only standby from the set.",
      "src/control/failover/quorum/set-change.js",
      { "isInDoubt && wanted.acks === 0": "false" },
    ),
  ),
];
