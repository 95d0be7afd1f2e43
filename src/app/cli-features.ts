/** Kept apart from the list, so that the agent's bundle has nothing of the command line. */
import { cliFeatures } from "../cli/features.js";
import { setupRestores } from "../cli/setup/restore.js";
import { cloneRepositories } from "../postgres/prepare/repository.js";
import { features, joinFeatures } from "./features.js";

export async function joinFeaturesWithCli(): Promise<void> {
  joinFeatures();
  const parts = await Promise.all(features.map(async (feature) => (await feature.cli()).cli));
  cliFeatures.fill(parts);
  cloneRepositories.fill(parts.map(({ cloneRepository }) => cloneRepository));
  setupRestores.fill(parts.map(({ setupRestore }) => setupRestore));
}
