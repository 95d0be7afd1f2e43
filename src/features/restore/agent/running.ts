/** The part of the feature that an agent loads at first use. */

import type { FeatureCode } from "../../../agent/features.js";
import { LongPoll } from "../../../agent/runtime/long-poll.js";
import type { WithSearch, WithServer } from "./commands.js";
import { archiveWal, ownRoles, planRestore } from "./commands.js";
import { restore } from "./steps.js";

const commands = { planRestore, archiveWal, ownRoles };
type OwnCommands = typeof commands;

declare module "../../../agent/api/table.js" {
  interface Commands extends OwnCommands {}
}

export const code: FeatureCode<WithServer & WithSearch> = {
  commands,
  steps: restore,
  start: async ({ server, config, access, clock }) => ({
    node: { server, config, plan: access.planRestore, search: new LongPoll(clock, { waitMs: 3000 }) },
  }),
};
