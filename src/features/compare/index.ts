/** Compares the standbys' data with the primary's (docs/operating/compare.md). */

import { existsSync } from "node:fs";
import { shown } from "../../http/allow-list.js";
import { differencesFile } from "../../storage/differences.js";
import type { Feature } from "../feature.js";
import { compareAgent } from "./agent/feature.js";

export const compare: Feature = {
  state: {},
  agent: compareAgent,
  adapter({ agent: { config, hasServer } }) {
    if (!hasServer) return {};
    return {
      hasDifferences: () => existsSync(differencesFile(config().stateDir)),
      comparison: async () => (await import("./adapters/access.js")).comparisonAccess(config),
    };
  },
  http: {
    anonymous: { differenceCount: shown },
    metrics: [
      {
        name: "data_differences",
        help: "Tables and databases in which `pg_replica compare` has found this node to differ, or that may have been copied wrongly when it was cloned.",
        value: ({ differenceCount = 0 }) => differenceCount,
      },
    ],
  },
  cli: () => import("./cli/program.js"),
};
