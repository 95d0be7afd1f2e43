/** Joins rotations to the replicated state. */

import type { StateFeature } from "../../../control/features.js";
import { accept } from "../../../control/state/outcome.js";
import { afterRemoval, dismissRotation, rotationProgress, withNodeEnrolled, withRemovedNode } from "./apply.js";
import { credentialFindings } from "./findings.js";
import { rotation } from "./operation.js";
import type { CredentialCommand, CredentialRecord } from "./record.js";
import { credentialEntries, credentialRecordSchema } from "./record.js";

declare module "../../../control/state/entries.js" {
  interface Entries {
    readonly rotation: CredentialCommand;
  }
}

declare module "../../../control/state/control-state.js" {
  interface ControlState {
    readonly credentials?: CredentialRecord;
  }
}

declare module "../../../control/view/node-view.js" {
  interface NodeView {
    readonly credentials?: CredentialRecord;
  }
}

export const rotationState: StateFeature = {
  entries: {
    exposeCredentials: {
      fields: credentialEntries.exposeCredentials,
      apply: (state, command) => accept(withRemovedNode(state, command)),
    },
    rotationProgress: { fields: credentialEntries.rotationProgress, apply: rotationProgress },
    dismissRotation: { fields: credentialEntries.dismissRotation, apply: dismissRotation },
  },
  field: { name: "credentials", after: "operations", schema: credentialRecordSchema, alsoChanges: ["joinTokens"] },
  operations: { rotation },
  afterEntry(before, command, applied) {
    if (command.type === "removeMember") return afterRemoval(before, command, applied);
    if (command.type !== "claimJoinToken" || applied.state === before) return applied;
    return { ...applied, state: withNodeEnrolled(applied.state, command.node) };
  },
  view: ({ credentials }) => (credentials ? { credentials } : {}),
  findings: credentialFindings,
};
