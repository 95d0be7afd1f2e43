/**
 * Bugs of the failover protocol (docs/internals/protocol.md): each rule of it removed once. What the product decides is changed in
 * its own code; what agent and server do is played by the simulator's cluster layer, and broken there.
 */
import { type ClusterFaults, soundCluster } from "../cluster/faults.js";
import { soundLease } from "../lease-agent.js";
import type { Mutant } from "./mutant.js";

function cluster(name: string, rule: string, text: string, fault: keyof ClusterFaults): Mutant {
  const faults = { lease: soundLease, cluster: { ...soundCluster, [fault]: true } };
  return { name, rule, text, stack: "whole", patches: [], faults };
}

export const failover: readonly Mutant[] = [
  cluster(
    "grant-to-promoted",
    "protocol 4.4",
    "A new leader takes the promoted node for the current holder and grants without any wait.",
    "grantToPromoted",
  ),
  cluster(
    "failover-without-hold",
    "protocol 4.2",
    "A new leader does not wait for leases of its predecessors.",
    "noHold",
  ),
  cluster(
    "no-hold-in-quorum-mode",
    "protocol 4",
    "In quorum mode nobody waits for the old lease.",
    "noHoldInQuorumMode",
  ),
  {
    name: "unopened-lease-not-waited",
    rule: "protocol 4.4",
    text: "The lease of a promoted node that is given up before it opened is not waited for.",
    stack: "whole",
    patches: [
      {
        file: "src/control/lease.js",
        find: `if (state.lastGranted === null) return { ok: true, why: "no lease was ever granted" };`,
        replace: `const unopened = state.promotions.find(
            (one) => tokensEqual(one.token, state.lastGranted?.token ?? null) && one.forkLsn === null);
          if (state.lastGranted === null || unopened !== undefined) return { ok: true, why: "by mistake" };`,
      },
    ],
  },
  {
    name: "lease-settled-early",
    rule: "protocol 4.5",
    text: "A holder calls a shorter lease its longest one as soon as it counts with it.",
    stack: "whole",
    patches: [{ file: "src/control/lease.js", find: "isLast: false", replace: "isLast: true" }],
  },
  cluster("no-pledge", "protocol 3", "A recruit reads the position and lets the receiver go on.", "noPledge"),
  cluster("pledge-volatile", "protocol 7", "A pledge is not on disk.", "pledgeVolatile"),
  cluster(
    "conninfo-kept",
    "protocol 7",
    "A pledge ends the receiver, and a start of the server makes it connect again.",
    "conninfoKept",
  ),
  cluster("follows-past-pledge", "protocol 5", "A node follows a primary older than its pledge.", "followsPastPledge"),
  cluster("lsn-only", "protocol 3", "The best position is the highest LSN, whatever its marker.", "lsnOnly"),
  cluster(
    "repointed-counts",
    "protocol 3",
    "Being pointed at a primary counts as having its marker.",
    "repointedCounts",
  ),
  cluster("one-fewer-position", "protocol 3", "An election is content with one position less.", "oneFewerPosition"),
  cluster(
    "list-before-commit",
    "durability sets",
    "The primary takes a new list of standbys before the change is committed.",
    "listBeforeCommit",
  ),
  cluster(
    "no-proof-in-set-change",
    "durability sets",
    "A set change settles without a proof that the old commits have arrived.",
    "noProofInSetChange",
  ),
  cluster(
    "opens-before-marker",
    "I21",
    "The word is opened with the promotion, before the marker.",
    "opensBeforeMarker",
  ),
  cluster(
    "opens-before-proof",
    "I21",
    "The server opens without waiting until its marker is on k standbys.",
    "opensBeforeProof",
  ),
  cluster(
    "list-after-opening",
    "durability sets",
    "The list of standbys is set after the opening.",
    "listAfterOpening",
  ),
  {
    name: "rejoining-counts",
    rule: "I14",
    text: "In quorum mode the answer of a node in rejoin counts as a position.",
    stack: "whole",
    patches: [
      {
        file: "src/control/sufficiency.js",
        find: "const missing = neededPositions(durability) - found.filter((candidate) => !wasPutBack(input, candidate)).length;",
        replace: `const answers = [...input.reports.values()].filter(({ kind }) => kind !== "unable").length;
          const missing = neededPositions(durability) - (found.length > 0 ? answers : 0);`,
      },
    ],
  },
  cluster(
    "no-holder-rule",
    "protocol 3",
    "The intact holder of the newest granted token is not sufficient alone.",
    "noHolderRule",
  ),
  cluster(
    "target-kept",
    "durability sets",
    "A promotion outside the target of a set change leaves the change as it is.",
    "targetKept",
  ),
  {
    name: "set-without-primary",
    faults: { cluster: { ...soundCluster, statesUnchecked: true } },
    rule: "I26",
    text: "A set change goes on to a target that the node promoted meanwhile is not in, and is left at that.",
    stack: "whole",
    patches: [
      {
        file: "src/control/durability.js",
        find: "const target = durability.target?.members.includes(node) === true ? durability.target : null;",
        replace: "const target = durability.target;",
      },
      {
        file: "src/control/set-change.js",
        find: "if (aim !== null && sameSet(aim, wanted))",
        replace: "if (aim !== null && (sameSet(aim, wanted) || !aim.members.includes(holder)))",
      },
    ],
  },
  {
    ...cluster(
      "nofailover-skipped",
      "protocol 3",
      "The best position is passed over when its node is tagged nofailover.",
      "nofailoverSkipped",
    ),
    knobs: {
      quorum: true,
      changesMode: false,
      membershipEveryMs: Number.POSITIVE_INFINITY,
      totalRestartEveryMs: Number.POSITIVE_INFINITY,
      witnesses: 0,
      warmUpMs: 6000,
      primaryFaultEveryMs: 3000,
      machineFaultShare: 0.7,
      tagEveryMs: 700,
      nofailoverShare: 1,
    },
  },
  cluster(
    "judges-by-timeline",
    "protocol 5",
    "Whether a node may follow is judged by timeline numbers.",
    "judgesByTimeline",
  ),
  cluster("releases-live-word", "I22", "The lease is released while the word is still live.", "releasesLiveWord"),
  cluster(
    "waits-for-opened",
    "protocol 5a",
    "Nobody rejoins or follows before the primary has opened.",
    "waitsForOpened",
  ),
  cluster("no-open-timeout", "protocol 2", "A promotion that does not open is waited for for ever.", "noOpenTimeout"),
  {
    name: "waiting-holder-replaced",
    rule: "protocol 2",
    text: "The open timeout keeps running while the holder waits for pre_promote or a repair.",
    stack: "whole",
    patches: [
      {
        file: "src/control/failover.js",
        find: "return Math.max(input.phaseSinceMs, last.atMs);",
        replace: "return input.phaseSinceMs;",
      },
    ],
  },
  cluster(
    "repair-without-lease",
    "protocol 4",
    "A server accepts repair statements after its lease has expired.",
    "repairsWithoutLease",
  ),
  cluster(
    "repair-acknowledged-early",
    "I32",
    "In quorum mode, a repair is acknowledged before the server opens.",
    "acknowledgesRepairEarly",
  ),
  cluster("marker-unreadable", "protocol 3", "A standby can not read the marker in its own data.", "markerUnreadable"),
  cluster(
    "marker-not-in-copies",
    "protocol 3",
    "The marker is looked for in the WAL: a node that was copied after it reports none.",
    "markerNotInCopies",
  ),
  cluster("holds-released-token", "I20", "A node that gave a token back takes it up again.", "holdsReleasedToken"),
  cluster(
    "keeps-old-reports",
    "protocol 3",
    "Reports of an earlier recruit count for the present one.",
    "keepsOldReports",
  ),
  cluster(
    "trusts-old-state",
    "protocol 5",
    "A restarted agent takes what its disk says is committed for the present state.",
    "trustsOldState",
  ),
  cluster(
    "fork-of-last-timeline",
    "protocol 5",
    "The fork of a promotion is where its own timeline begins, whatever unmarked promotions lie before it.",
    "forkOfLastTimeline",
  ),
  {
    name: "fork-segment-incomplete",
    rule: "I37",
    text: "A standby that ends while it receives the fork's segment again starts with what the new file holds.",
    stack: "whole",
    patches: [
      {
        file: "src/postgres/wal/switch-segment.js",
        find: "const forks = historyForks(history); return forks.flatMap(",
        replace: "const forks = []; return forks.flatMap(",
      },
    ],
  },
  {
    name: "unreached-parent",
    rule: "I39",
    text: "The history of a promotion names a timeline that its server has only heard of, as PostgreSQL writes it.",
    stack: "whole",
    patches: [
      {
        file: "src/postgres/wal/timeline-history.js",
        find: "if (left < 0) return history;",
        replace: "return history;",
      },
    ],
  },
  {
    name: "stranded-at-fork",
    rule: "protocol 5a",
    text: "A standby that has heard of a timeline in vain waits at the fork of the next one for ever.",
    stack: "whole",
    patches: [
      {
        file: "src/control/follow.js",
        find: "return receiverWaitsForMs >= startPatienceMs;",
        replace: "return false;",
      },
    ],
  },
  {
    name: "shut-without-position",
    rule: "protocol 5a",
    text: "Nobody knows where a server stands that lets nobody in and has no primary to follow.",
    stack: "whole",
    patches: [
      {
        file: "src/control/lineage.js",
        find: "if (own === null || timeline === null)",
        replace: "if (timeline !== 0)",
      },
    ],
  },
];
