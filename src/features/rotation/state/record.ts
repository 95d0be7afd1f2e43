/** Which of the cluster's credentials are due for a rotation. Unauthenticated readers see this record. */

import * as v from "valibot";
import type { EntryOf } from "../../../control/state/entries.js";
import { phrase } from "../../../control/state/operations/definition.js";
import { stepIdSchema } from "../../../control/state/operations/record.js";
import * as s from "../../../control/values/schema.js";
import { type Credential, credentials } from "./names.js";

const removedNodeSchema = s.object({
  id: s.integer(1),
  name: s.name,
  /** The credentials that have not been replaced since. */
  holds: s.list(v.picklist(credentials)),
});
export type RemovedNode = s.Infer<typeof removedNodeSchema>;

export const credentialRecordSchema = s.object({
  /** Includes nodes whose removal has been requested but is not complete. */
  removed: s.list(removedNodeSchema),
  /** A rotation of these has begun and not ended. */
  unfinished: s.list(v.picklist(credentials)),
  /** The members that a rotation has skipped, and that have not enrolled again. */
  leftOut: s.list(s.name),
  /** A removed node may have what an operation with a lower ID has staged. */
  freshFrom: s.counter,
  /** The roles of the last rotation of the passwords. Backups and lagging servers can have their former passwords. */
  rotatedRoles: s.optional(s.list(phrase)),
});
export type CredentialRecord = s.Infer<typeof credentialRecordSchema>;

export const credentialEntries = {
  exposeCredentials: { id: s.nodeId, name: s.name },
  /** Every node has carried out this step of a rotation. */
  rotationProgress: { step: stepIdSchema },
  dismissRotation: { requestedBy: s.text },
};
export type CredentialCommand = EntryOf<typeof credentialEntries>;

/** With the secret and the CA, a machine can create a join token, and so obtain whatever it lacks. */
export function withinReach({ holds }: RemovedNode): readonly Credential[] {
  return holds.includes("secret") && holds.includes("ca") ? credentials : holds;
}
