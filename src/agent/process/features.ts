/** How an optional feature gets its part of the production environment. */

import { Seam } from "../../control/values/seam.js";
import type { LocalServer } from "../../postgres/types.js";
import type { AgentHandle, FeatureAccess } from "../environment.js";
import type { Provisioning } from "./provisioning/provisioning.js";
import type { RunTask } from "./tasks/protocol.js";

export type FeatureAdapter = (system: {
  readonly agent: AgentHandle;
  readonly server: LocalServer;
  readonly provisioning: Pick<Provisioning, "reload" | "renew">;
  readonly runTask: RunTask;
}) => FeatureAccess;

export const featureAdapters = new Seam<FeatureAdapter>();
