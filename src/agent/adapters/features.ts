/** How an optional feature gets its part of the production environment. */

import { Seam } from "../../control/values/seam.js";
import type { LocalServer } from "../../postgres/types.js";
import type { AgentHandle, FeatureAccess } from "../environment.js";
import type { OptionalPart } from "../runtime/containment.js";
import type { Provisioning } from "./provisioning/provisioning.js";
import type { RunTask } from "./tasks/protocol.js";

export type FeatureAdapter = (system: {
  readonly agent: Pick<AgentHandle, "config" | "state" | "hasServer">;
  readonly server: Pick<LocalServer, "inspect" | "sql" | "loginRoles" | "parser">;
  readonly provisioning: Pick<Provisioning, "reload" | "renew">;
  readonly runTask: RunTask;
}) => FeatureAccess;

export const featureAdapters = new Seam<FeatureAdapter>();

/** A feature whose adapter throws has no access to the machine, as on a node without a server. */
export function featureAccess(system: Parameters<FeatureAdapter>[0], part: OptionalPart): FeatureAccess {
  return featureAdapters.merge((adapter) => part.attempt(() => adapter(system)));
}
