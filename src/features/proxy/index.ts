/** HAProxy and PgBouncer, which follow the primary and hide switchovers from their clients (docs/setup/proxies.md). */

import { hidden, shown } from "../../http/allow-list.js";
import type { Feature } from "../feature.js";
import { poolerAgent } from "./agent/feature.js";
import { poolerState } from "./state/feature.js";

export const proxy: Feature = {
  state: poolerState,
  agent: poolerAgent,
  adapter: ({ server: { sql, inspect }, runTask }) =>
    sql
      ? {
          poolerRoles: async () => new (await import("./adapters/roles.js")).PoolerRoles(sql),
          routeSources: async () => new (await import("./adapters/route-sources.js")).RouteSources(inspect),
          predictLockouts: (question, signal) => runTask("predictLockouts", question, { signal }),
        }
      : {},
  http: {
    routes: [
      {
        method: "POST",
        path: "/pooler",
        caller: "httpPooler",
        unauthorized: ["not-authenticated", "revoked-key"],
        answer: async (...args) => (await import("./http/routes.js")).answerPooler(...args),
      },
    ],
    anonymous: { poolers: shown, plainPoolers: hidden, poolerKeyCount: shown },
    cards: ({ poolers = [], poolerKeyCount = 0 }) => ({ poolers: { connected: poolers, keys: poolerKeyCount } }),
  },
  tasks: () => import("./tasks/table.js"),
  cli: () => import("./cli/program.js"),
};
