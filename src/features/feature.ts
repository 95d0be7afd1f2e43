/** The parts of an optional feature. Each fills one of the core's seams; see docs/contributing/features.md. */

import type * as v from "valibot";
import type { FeatureAdapter } from "../agent/adapters/features.js";
import type { FeatureTasks } from "../agent/adapters/tasks/features.js";
import type { AgentFeature } from "../agent/features.js";
import type { CliFeature } from "../cli/features.js";
import type { SetupRestore } from "../cli/setup/restore.js";
import type { StateFeature } from "../control/features.js";
import type { HttpFeature } from "../http/features.js";
import type { CloneRepository } from "../postgres/prepare/repository.js";

export interface Feature {
  readonly state: StateFeature;
  readonly agent: AgentFeature;
  readonly adapter: FeatureAdapter;
  readonly gossip?: v.ObjectEntries;
  readonly http?: HttpFeature;
  /** This and `cli` are left out of the bundles that never call them. */
  readonly tasks?: () => Promise<FeatureTasks>;
  readonly cli: () => Promise<{ readonly cli: CliPart }>;
}

export interface CliPart extends CliFeature {
  readonly cloneRepository?: CloneRepository;
  readonly setupRestore?: () => Promise<SetupRestore>;
}
