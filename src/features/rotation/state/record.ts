/** Which of the cluster's credentials are due for a rotation. Unauthenticated readers see this record. */

import { phrase } from "../../../control/state/operations/definition.js";
import type { StepId } from "../../../control/state/operations/record.js";
import * as c from "../../../control/values/check.js";
import type { NodeId } from "../../../raft/types.js";
import { type Credential, credentials } from "./names.js";

export interface RemovedNode {
  readonly id: NodeId;
  readonly name: string;
  /** The credentials that have not been replaced since. */
  readonly holds: readonly Credential[];
}

export interface CredentialRecord {
  /** Includes nodes whose removal has been requested but is not complete. */
  readonly removed: readonly RemovedNode[];
  /** A rotation of these has begun and not ended. */
  readonly unfinished: readonly Credential[];
  /** The members that a rotation has skipped, and that have not enrolled again. */
  readonly leftOut: readonly string[];
  /** A removed node may have what an operation with a lower ID has staged. */
  readonly freshFrom: number;
  /** The roles of the last rotation of the passwords. Backups and lagging servers can have their former passwords. */
  readonly rotatedRoles?: readonly string[];
}

export type CredentialCommand =
  | { readonly type: "exposeCredentials"; readonly id: NodeId; readonly name: string }
  /** Every node has carried out this step of a rotation. */
  | { readonly type: "rotationProgress"; readonly step: StepId }
  | { readonly type: "dismissRotation"; readonly requestedBy: string };

const checkCredential = c.oneOf(...credentials);

export const checkCredentialRecord = c.object<CredentialRecord>({
  removed: c.list(c.object<RemovedNode>({ id: c.integer(1), name: c.name, holds: c.list(checkCredential) })),
  unfinished: c.list(checkCredential),
  leftOut: c.list(c.name),
  freshFrom: c.integer(0),
  rotatedRoles: c.optional(c.list(phrase)),
});

/** With the secret and the CA, a machine can create a join token, and so obtain whatever it lacks. */
export function withinReach({ holds }: RemovedNode): readonly Credential[] {
  return holds.includes("secret") && holds.includes("ca") ? credentials : holds;
}
