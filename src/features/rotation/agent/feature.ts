/** The part of the feature that every agent has loaded. */

import { type AgentFeature, once } from "../../../agent/features.js";
import type { CredentialStore, Securer } from "./store.js";

declare module "../../../agent/environment.js" {
  interface FeatureAccess {
    readonly credentials?: {
      /** True after `setup` or `secure`. */
      areOwn(): boolean;
      /** True if a rotation has staged credentials, or restricted the peer port. */
      areChanging(): Promise<boolean>;
      open(): Promise<CredentialStore>;
      openSecurer(): Promise<Securer>;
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
    "securingStatus",
    "securingStep",
    "firstCredentials",
  ],
  field: "credentials",
  coreEntries: ["completeStep"],
  operation: "rotation",
  load: once(async () => (await import("./running.js")).code),
  hasLeftovers: ({ access: { credentials } }) => (credentials?.areOwn() ? credentials.areChanging() : null),
  keepsCredentials: ({ credentials }) => credentials?.areOwn() === true,
};
