/** The plan of a major upgrade (docs/internals/major-upgrade.md). */

import * as v from "valibot";
import {
  type BaseStep,
  type Definition,
  phrase,
  plainStep,
  planFields,
  plannedDrainSchema,
} from "../../../control/state/operations/definition.js";
import * as s from "../../../control/values/schema.js";

/** From the stop until the planner has statistics, clients wait in their poolers. */
const pausedActions = ["stop", "convert", "distribute", "commit", "open", "sample"] as const;
const choreActions = ["extensions", "statistics"] as const;
const actions = ["prepare", ...pausedActions, ...choreActions] as const;

export type UpgradeStep = BaseStep & { readonly action: (typeof actions)[number] };

const planSchema = s.object({
  ...planFields("majorUpgrade", plainStep(...actions)),
  from: s.integer(1),
  to: s.integer(1),
  /** The first place in which each node looks for the new binaries. */
  bindir: s.optional(phrase),
  primary: phrase,
  /** The standbys to upgrade in place. All others are cloned again. */
  standbys: s.list(phrase),
  /** If one of them fails, roll back instead of cloning it again. */
  needsAllStandbys: s.optional(v.boolean()),
  /** The replication slots whose loss the operator has accepted. */
  droppedSlots: s.list(phrase),
  /** How long the servers may be down before the upgrade is rolled back. */
  pauseLimitMs: v.pipe(s.integer(1), v.maxValue(86_400_000, "at most a day")),
  drain: s.optional(plannedDrainSchema),
});
export type UpgradePlan = s.Infer<typeof planSchema>;

declare module "../../../control/state/operations/kinds.js" {
  interface Plans {
    readonly majorUpgrade: UpgradePlan;
  }
}

export const majorUpgrade: Definition<UpgradePlan> = {
  title: "major upgrade",
  planSchema,
  rollsBack: true,
  pointOfNoReturn: "commit",
  stagesData: true,
  dispensable: ["sample", ...choreActions],
  // If no node can open, the operator must be able to repair the cluster.
  dispensableOnFailure: ["open"],
  leavesWork: choreActions,
  lengthy: ["prepare", "convert", "distribute", ...choreActions],
  pause: ({ pauseLimitMs, steps }) => ({
    during: pausedActions,
    limitMs: pauseLimitMs,
    outlastsOpening: steps.some(({ action }) => action === "sample"),
  }),
  binaries: ({ to, bindir }) => ({ major: to, bindir }),
};

/** From this version on, pg_upgrade carries the planner's statistics over. */
export const statisticsCarriedSince = 18;
