/** Bugs in the failover protocol, found by schedules that run the real agent. */
import type { Mutant } from "./mutant.js";

export const failover: readonly Mutant[] = [
  {
    name: "unopened-lease-not-waited",
    rule: "protocol 4.4",
    text: "The lease of a promoted node that is given up before it opened is not waited for.",
    stack: "agent",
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
    stack: "agent",
    patches: [{ file: "src/control/lease.js", find: "isLast: false", replace: "isLast: true" }],
  },
  {
    name: "rejoining-counts",
    rule: "I14",
    text: "In quorum mode the answer of a node in rejoin counts as a position.",
    stack: "agent",
    patches: [
      {
        file: "src/control/sufficiency.js",
        find: "const missing = neededPositions(durability) - found.filter((candidate) => !wasPutBack(input, candidate)).length;",
        replace: `const answers = [...input.reports.values()].filter(({ kind }) => kind !== "unable").length;
          const missing = neededPositions(durability) - (found.length > 0 ? answers : 0);`,
      },
    ],
  },
  {
    name: "set-without-primary",
    rule: "I26",
    text: "A set change goes on to a target that the node promoted meanwhile is not in, and is left at that.",
    stack: "agent",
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
    name: "waiting-holder-replaced",
    rule: "protocol 2",
    text: "The open timeout keeps running while the holder waits for pre_promote or a repair.",
    stack: "agent",
    patches: [
      {
        file: "src/control/failover.js",
        find: "return Math.max(input.phaseSinceMs, last.atMs);",
        replace: "return input.phaseSinceMs;",
      },
    ],
  },
  {
    name: "fork-segment-incomplete",
    rule: "I37",
    text: "A standby that ends while it receives the fork's segment again starts with what the new file holds.",
    stack: "agent",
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
    stack: "agent",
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
    stack: "agent",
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
    stack: "agent",
    patches: [
      {
        file: "src/control/lineage.js",
        find: "if (own === null || timeline === null)",
        replace: "if (timeline !== 0)",
      },
    ],
  },
];
