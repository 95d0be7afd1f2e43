/** The plan of a rotation of the credentials (docs/internals/rotation.md). */

import * as v from "valibot";
import {
  type Definition,
  phrase,
  plainStep,
  planFields,
  stepFields,
} from "../../../control/state/operations/definition.js";
import * as s from "../../../control/values/schema.js";
import { credentials } from "./names.js";

const credential = v.picklist(credentials);

/** The steps of `secure`, in order. It is a rotation from the operator's credentials to those that pg_replica manages. */
export const securingStages = ["share", "accept", "use", "require", "role", "admit", "connect", "finish"] as const;
export type SecuringStage = (typeof securingStages)[number];

/** Every step concerns all nodes. Its `node` is the source. */
const stepSchema = s.variant("action", [
  plainStep("restrict"),
  s.object({ action: v.picklist(["suspend", "share", "confirm", "use", "drop"]), ...stepFields, credential }),
  s.object({ action: v.literal("secure"), ...stepFields, securing: v.picklist(securingStages) }),
]);
export type RotationStep = s.Infer<typeof stepSchema>;

const planSchema = s.object({
  ...planFields("rotation", stepSchema),
  credentials: s.list(credential),
  /** The members that take part, with the digests of their public keys, which `secure` does not use. */
  nodes: s.list(s.object({ name: phrase, key: phrase })),
  skipped: s.list(phrase),
  /** The data node that generates the new credentials. */
  source: phrase,
  /** The roles that get a new password: the replication role, and perhaps the superuser. */
  roles: s.list(phrase),
});
export type RotationPlan = s.Infer<typeof planSchema>;

declare module "../../../control/state/operations/kinds.js" {
  interface Plans {
    readonly rotation: RotationPlan;
  }
}

export const rotation: Definition<RotationPlan> = {
  title: "credential rotation",
  planSchema,
  lengthy: ["confirm"],
  toleratesRestarts: true,
  refusesJoins: "no node can join during a rotation of the credentials",
  // A cluster that is partly secured has no credentials to give to a new machine.
  yieldsToReplacement: ({ nodes }, action, isDown) =>
    action === "confirm" || (action !== "secure" && nodes.some(({ name }) => isDown(name))),
};
