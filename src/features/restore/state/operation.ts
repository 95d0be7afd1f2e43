/** The plan of a restore of the whole cluster. */

import * as v from "valibot";
import {
  type BaseStep,
  type Definition,
  phrase,
  plainStep,
  planFields,
} from "../../../control/state/operations/definition.js";
import * as s from "../../../control/values/schema.js";
import { describePlan, restorePlanSchema } from "../../backups/state/plan.js";

const actions = ["check", "stage", "stop", "archive", "commit", "open"] as const;

export type RestoreStep = BaseStep & { readonly action: (typeof actions)[number] };

const planSchema = s.object({
  ...planFields("restore", plainStep(...actions)),
  /** Restores the data, and becomes the primary. */
  node: phrase,
  /** Null if the cluster had none. */
  primary: v.nullable(phrase),
  source: restorePlanSchema,
  /** The operator was told that no commit will be discarded. */
  keepsAllCommits: s.optional(v.boolean()),
  /** `node` is a standby, whose data the operator has given up to make room. */
  overwrites: s.optional(v.boolean()),
});
export type ClusterRestorePlan = s.Infer<typeof planSchema>;

declare module "../../../control/state/operations/kinds.js" {
  interface Plans {
    readonly restore: ClusterRestorePlan;
  }
}

export const restore: Definition<ClusterRestorePlan> = {
  title: "restore",
  planSchema,
  rollsBack: true,
  pointOfNoReturn: "commit",
  // If the only copy is lost, the operator must be able to restore again.
  dispensable: ["open"],
  lengthy: ["stage", "open"],
  stagesData: true,
  needsNoPrimary: true,
  overwritingStep: ({ overwrites }) => (overwrites ? "stage" : null),
};

/**
 * The cluster keeps running while the backup is restored, unless that would lose commits that the target includes, or
 * there is nothing to keep running. A node whose server keeps failing also has a steady agent only while it is held.
 * A standby is overwritten only in a stopped cluster, where no failover can need it.
 */
export function planClusterRestore(plan: Omit<ClusterRestorePlan, "kind" | "steps">): ClusterRestorePlan {
  const { node, primary, source, overwrites } = plan;
  const step = (action: RestoreStep["action"], text: string) => ({ action, node, text });
  const stage = [step("stage", `${describePlan(source)}, ${overwrites ? "over the data of" : "on"} ${node}`)];
  const stop = [step("stop", "stop every server"), step("archive", "archive the last WAL")];
  const stopsFirst = overwrites || primary === null || source.stop.kind === "latest";
  const steps = [
    step("check", `check ${node}`),
    ...(stopsFirst ? [...stop, ...stage] : [...stage, ...stop]),
    step("commit", "replace the database"),
    step("open", `start ${node} as the primary`),
  ];
  return { kind: "restore", steps, ...plan };
}
