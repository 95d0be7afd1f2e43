/** Restores a cluster, or a copy, from its backups (docs/internals/generations.md). */

import { modeOf } from "../../agent/runtime/mode.js";
import type { Feature } from "../feature.js";
import { restoreAgent } from "./agent/feature.js";
import { restore as definition } from "./state/operation.js";

export const restore: Feature = {
  state: { operations: { restore: definition } },
  agent: restoreAgent,
  adapter({ agent: { config }, runTask }) {
    if (!modeOf(config()).hasData) return {};
    return {
      planRestore(request, signal) {
        const { server, stateDir } = config();
        return runTask("planClusterRestore", { ...request, config: { server, stateDir } }, { signal });
      },
    };
  },
  tasks: () => import("./tasks/table.js"),
  cli: () => import("./cli/program.js"),
};
