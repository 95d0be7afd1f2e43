/** The part of the feature that an agent loads at first use. */

import type { FeatureCode } from "../../../agent/features.js";
import type { WithServer } from "./commands.js";
import { archiveWal, ownRoles, planRestore, RestoreSearch } from "./commands.js";
import { restore } from "./steps.js";

const commands = { planRestore, archiveWal, ownRoles };
type OwnCommands = typeof commands;

declare module "../../../agent/api/table.js" {
  interface Commands extends OwnCommands {}
}

export const code: FeatureCode<WithServer & { readonly restoreSearch: RestoreSearch }> = {
  commands,
  steps: restore,
  start: async ({ server, config, access }) => ({
    node: { server, config, restoreSearch: new RestoreSearch(access.planRestore) },
  }),
};
