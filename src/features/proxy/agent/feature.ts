/** The part of the feature that every agent has loaded. */

import { type AgentFeature, once } from "../../../agent/features.js";
import type { ControlState } from "../../../control/state/control-state.js";
import type { Member } from "../../../control/state/member.js";
import { currentHolder, memberById } from "../../../control/state/queries.js";
import type { PoolerRoles } from "../adapters/roles.js";
import type { RouteSources } from "../adapters/route-sources.js";
import type { LockoutQuestion, Prediction } from "../state/lockouts.js";
import { type PoolerLookup, withLookupRules } from "../state/rules.js";

declare module "../../../agent/environment.js" {
  interface FeatureAccess {
    /** Absent without a server, and in the simulator. */
    readonly poolerRoles?: () => Promise<PoolerRoles>;
    readonly routeSources?: () => Promise<RouteSources>;
    readonly predictLockouts?: (question: LockoutQuestion, signal?: AbortSignal) => Promise<Prediction[]>;
  }
}

export const poolerAgent: AgentFeature = {
  name: "poolers",
  commands: ["pooler", "admitPooler", "revokePooler", "hasPoolerLookup", "poolerLookups"],
  field: "poolerKeys",
  load: once(async () => (await import("./running.js")).code),
  // The role of a recently revoked key can come back with a dump.
  isInUse: ({ poolerKeys, history }) => poolerKeys !== undefined || history.some(({ kind }) => kind === "poolerKey"),
  hasLeftovers({ access, lease, server, isServerUp }) {
    if (access.poolerRoles === undefined || !lease.open || !isServerUp()) return null;
    const sql = "SELECT 1 FROM pg_roles WHERE starts_with(rolname::text, 'pgreplica_pooler_')";
    return server.inspect(sql).then((roles) => roles.length > 0);
  },
  async generatedConfig(state, ask) {
    const lookups = await readLookups(state, ask);
    if (lookups !== null) return { update: (document) => withLookupRules(document, lookups) };
    const warning = "the primary did not answer, so the rules for proxies were not updated; repeat this command later";
    return { warnings: (differences) => (differences.some(({ path }) => path.includes("pg_hba")) ? [warning] : []) };
  },
};

/** Asks the primary or standby leader, because a standby may not have a new role yet. Returns null if it does not answer. */
async function readLookups(
  state: ControlState,
  ask: (member: Member, command: string) => Promise<unknown>,
): Promise<readonly PoolerLookup[] | null> {
  if (state.poolerKeys === undefined) return [];
  const holder = memberById(state, state.standby?.leader ?? currentHolder(state) ?? 0);
  if (holder === undefined) return null;
  return ask(holder, "poolerLookups").then(
    (reply) => reply as PoolerLookup[],
    () => null,
  );
}
