/** The part of the feature that every agent has loaded. */

import { type AgentFeature, once } from "../../../agent/features.js";
import type { Unable } from "../../../control/values/unable.js";
import type { Request, Result } from "../state/reads.js";
import type { Subject } from "../state/record.js";

export interface ComparisonAccess {
  /** Resolves with the reason if the server cannot be compared at all. */
  read(request: Request): Promise<Result | Unable>;
  loadRecord(): Promise<readonly Subject[]>;
  saveRecord(record: readonly Subject[]): Promise<void>;
}

declare module "../../../agent/environment.js" {
  interface FeatureAccess {
    /** Both are absent without a server, and in the simulator. */
    readonly comparison?: () => Promise<ComparisonAccess>;
    readonly hasDifferences?: () => boolean;
  }
}

export const compareAgent: AgentFeature = {
  name: "comparisons",
  commands: ["readForComparison", "recordDifferences"],
  load: once(async () => (await import("./running.js")).code),
  protectsData: true,
  hasLeftovers: ({ access }) => (access.hasDifferences ? Promise.resolve(access.hasDifferences()) : null),
};
