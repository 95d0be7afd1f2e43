/** Patroni's conditions on a restart, which are evaluated when the restart is due. */

import type { RestartRequest } from "../state/planned.js";
import type { NodeView } from "../view/node-view.js";

/** Returns the first condition that does not hold, or null. */
export function unmetCondition(
  { pendingOnly, role, olderThan }: RestartRequest,
  self: Pick<NodeView["self"], "name" | "role" | "serverVersion" | "pendingRestart">,
): string | null {
  const node = `node "${self.name}"`;
  if (pendingOnly === true && !self.pendingRestart) return `${node} has no pending restart`;
  const isPrimary = self.role === "primary";
  if (role !== undefined && (role === "primary") !== isPrimary)
    return `${node} is ${isPrimary ? "" : "not "}the primary`;
  if (olderThan === undefined || self.serverVersion === null) return null;
  const isOlder = versionNumber(self.serverVersion) < versionNumber(olderThan);
  return isOlder ? null : `${node} already runs PostgreSQL ${self.serverVersion}`;
}

function versionNumber(version: string): number {
  const [major = 0, minor = 0] = version.split(".").map(Number);
  return major * 10_000 + minor;
}
