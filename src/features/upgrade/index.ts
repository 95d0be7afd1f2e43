/** Major upgrades of PostgreSQL (docs/internals/major-upgrade.md). */

import { modeOf } from "../../agent/runtime/mode.js";
import type { Feature } from "../feature.js";
import { upgradeAgent } from "./agent/feature.js";
import { majorUpgrade } from "./state/operation.js";

export const upgrade: Feature = {
  state: { operations: { majorUpgrade } },
  agent: upgradeAgent,
  adapter({ agent: { config }, runTask }) {
    if (!modeOf(config()).hasData) return {};
    return { upgrade: async () => (await import("./adapters/access.js")).upgradeAccess(config, runTask) };
  },
  tasks: () => import("./tasks/table.js"),
  cli: () => import("./cli/program.js"),
};
