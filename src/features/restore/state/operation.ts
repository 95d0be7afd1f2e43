/** The plan of a restore of the whole cluster. */

import {
  type BasePlan,
  type BaseStep,
  type Definition,
  phrase,
  plainStep,
  planFields,
} from "../../../control/state/operations/definition.js";
import * as c from "../../../control/values/check.js";
import { checkRestorePlan, describePlan, type RestorePlan } from "../../backups/state/plan.js";

const actions = ["check", "stage", "stop", "archive", "commit", "open"] as const;

export type RestoreStep = BaseStep & { readonly action: (typeof actions)[number] };

export interface ClusterRestorePlan extends BasePlan<RestoreStep> {
  readonly kind: "restore";
  /** Restores the data, and becomes the primary. */
  readonly node: string;
  /** Null if the cluster had none. */
  readonly primary: string | null;
  readonly source: RestorePlan;
  /** The operator was told that no commit will be discarded. */
  readonly keepsAllCommits?: boolean;
  /** `node` is a standby, whose data the operator has given up to make room. */
  readonly overwrites?: boolean;
}

declare module "../../../control/state/operations/kinds.js" {
  interface Plans {
    readonly restore: ClusterRestorePlan;
  }
}

export const restore: Definition<ClusterRestorePlan> = {
  title: "restore",
  checkPlan: c.object<ClusterRestorePlan>({
    ...planFields("restore", plainStep(...actions)),
    node: phrase,
    primary: c.nullable(phrase),
    source: checkRestorePlan,
    keepsAllCommits: c.optional(c.boolean),
    overwrites: c.optional(c.boolean),
  }),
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
