/** Joins rotations to the replicated state. */

import type { StateFeature } from "../../../control/features.js";
import { checkStepId } from "../../../control/state/operations/record.js";
import { accept } from "../../../control/state/outcome.js";
import * as c from "../../../control/values/check.js";
import { afterRemoval, dismissRotation, rotationProgress, withNodeEnrolled, withRemovedNode } from "./apply.js";
import { credentialFindings } from "./findings.js";
import { rotation } from "./operation.js";
import type { CredentialCommand, CredentialRecord } from "./record.js";
import { checkCredentialRecord } from "./record.js";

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
      fields: { id: c.integer(1), name: c.name },
      apply: (state, command) => accept(withRemovedNode(state, command)),
    },
    rotationProgress: { fields: { step: checkStepId }, apply: rotationProgress },
    dismissRotation: { fields: { requestedBy: c.text }, apply: dismissRotation },
  },
  field: { name: "credentials", after: "operations", check: checkCredentialRecord, alsoChanges: ["joinTokens"] },
  operations: { rotation },
  afterEntry(before, command, applied) {
    if (command.type === "removeMember") return afterRemoval(before, command, applied);
    if (command.type !== "claimJoinToken" || applied.state === before) return applied;
    return { ...applied, state: withNodeEnrolled(applied.state, command.node) };
  },
  view: ({ credentials }) => (credentials ? { credentials } : {}),
  findings: credentialFindings,
};
