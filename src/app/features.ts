/** The list of optional features. Nothing else outside src/features imports one. */

import { featureAdapters } from "../agent/adapters/features.js";
import { taskFeatures } from "../agent/adapters/tasks/features.js";
import { agentFeatures } from "../agent/features.js";
import { stateFeatures } from "../control/features.js";
import { featureSections } from "../control/state/config.js";
import { featureOperations } from "../control/state/operations/kinds.js";
import { backups } from "../features/backups/index.js";
import { compare } from "../features/compare/index.js";
import type { Feature } from "../features/feature.js";
import { proxy } from "../features/proxy/index.js";
import { restore } from "../features/restore/index.js";
import { rotation } from "../features/rotation/index.js";
import { upgrade } from "../features/upgrade/index.js";
import { httpFeatures } from "../http/features.js";
import { gossipFields } from "../transport/fields.js";

/** In the order of their commands in `--help`, and of their findings. */
export const features: readonly Feature[] = [backups, restore, compare, upgrade, rotation, proxy];

/** Every program calls this first. */
export function joinFeatures(): void {
  stateFeatures.fill(features.map(({ state }) => state));
  featureOperations.fill(features.map(({ state }) => state.operations));
  featureSections.fill(features.map(({ state }) => state.configSection));
  gossipFields.fill(features.map(({ gossip }) => gossip));
  httpFeatures.fill(features.map(({ http }) => http));
  agentFeatures.fill(features.map(({ agent }) => agent));
  featureAdapters.fill(features.map(({ adapter }) => adapter));
  taskFeatures.fill(features.map(({ tasks }) => tasks));
}
