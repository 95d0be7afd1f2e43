/** The part of the feature that every agent has loaded. */

import { type AgentFeature, once } from "../../../agent/features.js";
import type { CredentialStore } from "./store.js";

declare module "../../../agent/environment.js" {
  interface FeatureAccess {
    readonly credentials?: {
      /** True if `pg_replica setup` created this node. */
      areOwn(): boolean;
      /** True if a rotation has staged credentials, or restricted the peer port. */
      areChanging(): Promise<boolean>;
      open(): Promise<CredentialStore>;
    };
  }
}

export const rotationAgent: AgentFeature = {
  name: "rotations",
  commands: [
    "rotationStatus",
    "rotationStep",
    "confirmRotation",
    "dismissRotation",
    "newCredentials",
    "secretInUse",
    "roleVerifiers",
  ],
  operation: "rotation",
  load: once(async () => (await import("./running.js")).code),
  hasLeftovers: ({ access: { credentials } }) => (credentials?.areOwn() ? credentials.areChanging() : null),
  exposureOf: ({ id, name }, { credentials }) =>
    credentials?.areOwn() ? { type: "exposeCredentials", id, name } : null,
};
