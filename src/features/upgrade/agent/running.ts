/** The part of the feature that an agent loads at first use. */

import type { FeatureCode } from "../../../agent/features.js";
import type { UpgradeNode } from "./commands.js";
import { checkUpgrade, upgradeParcel } from "./commands.js";
import { majorUpgrade } from "./steps.js";

const commands = { checkUpgrade, upgradeParcel };
type OwnCommands = typeof commands;

declare module "../../../agent/api/table.js" {
  interface Commands extends OwnCommands {}
}

export const code: FeatureCode<UpgradeNode> = {
  commands,
  steps: majorUpgrade,
  start: async ({ access }) => ({ node: { upgrade: await access.upgrade?.() } }),
};
