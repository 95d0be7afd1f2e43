/**
 * The peer protocol version that introduced each command. A node halts at an entry that it cannot decode, so a command
 * is proposed only when every member supports it.
 */

import type { NodeId } from "../../raft/types.js";
import { featureEntry } from "../features.js";
import type { ControlState } from "../state/control-state.js";
import type { CommandBody, CoreEntry } from "../state/entries.js";
import { type CommandOf, type Refusal, refusal } from "../state/outcome.js";
import { declaredTags } from "../state/tags.js";

/** Only optional fields can be newer than their command, because older log entries lack them. */
type OptionalFields<T> = { [F in keyof T]-?: Record<never, never> extends Pick<T, F> ? F : never }[keyof T];
type Versions<K extends CommandBody["type"]> = { readonly command: number } & {
  readonly [F in OptionalFields<CommandOf<K>>]: number;
} & { readonly [path: `${string}.${string}`]: number };

/** A single number means that no field was added later. Nested fields are named by path: "member.tags.x". */
export type CommandVersions = {
  readonly [K in CoreEntry["type"]]: [OptionalFields<CommandOf<K>>] extends [never]
    ? number | Versions<K>
    : Versions<K>;
};

const memberVersions = Object.fromEntries(declaredTags.map(({ name, protocol }) => [`member.tags.${name}`, protocol]));

export const commandVersions: CommandVersions = {
  bootstrap: { command: 1, upstream: 2, limitsLagByTime: 4, ...memberVersions },
  addMember: { command: 1, serverMajor: 1, ...memberVersions },
  updateMember: { command: 1, ...memberVersions },
  removeMember: { command: 1, keepsCredentials: 3 },
  createJoinToken: { command: 2, seal: 3 },
  claimJoinToken: 2,
  revokeJoinToken: 2,
  begin: 1,
  promote: { command: 1, loss: 1, adopted: 2, set: 2, interim: 2 },
  grant: 1,
  marked: 1,
  opened: { command: 1, sawParent: 4 },
  release: 1,
  permitRestart: 2,
  claimRestart: 2,
  loss: 1,
  handover: { command: 1, why: 1, drain: 2, step: 3 },
  demoteCluster: { command: 2, drain: 2, successorToken: 3 },
  setUpstream: { command: 2, began: 3 },
  upstreamTimeline: { command: 2, followed: 4, acceptedUnder: 4, failover: 4 },
  standbyLeader: 2,
  promoteCluster: { command: 2, fact: 5 },
  cancelHandover: { command: 1, fact: 5 },
  schedule: { command: 1, drain: 2 },
  unschedule: 1,
  startScheduled: 1,
  pause: 1,
  maintenance: 1,
  settings: 1,
  settleLease: 1,
  amendRecruit: 1,
  durabilityMode: 1,
  beginSetChange: { command: 1, despiteTags: 3 },
  settleSetChange: 1,
  recordSlots: { command: 2, "record.isChecked": 3, "record.slots.logical.snapshotAt": 3 },
  recordArchive: 2,
  configure: { command: 2, "document.backup": 3 },
  notice: { command: 2, fact: 5 },
  startOperation: { command: 3, "plan.needsAllStandbys": 4, "plan.overwrites": 4, "plan.steps.securing": 4 },
  cancelOperation: 3,
  beginStep: 3,
  completeStep: 3,
  abortOperation: 3,
  stopCluster: { command: 3, drain: 3 },
  leaseEnded: 3,
  commitGeneration: 3,
};

export function versionNeeded(command: CommandBody, versions: CommandVersions = commandVersions): number {
  const since: number | Readonly<Record<string, number>> =
    versions[command.type as CoreEntry["type"]] ?? featureEntry(command).protocol;
  if (typeof since === "number") return since;
  const used = Object.entries(since).filter(([path]) => path === "command" || isThere(command, path.split(".")));
  return Math.max(...used.map(([, version]) => version));
}

function isThere(value: unknown, [field, ...deeper]: readonly string[]): boolean {
  if (field === undefined) return value !== undefined;
  if (Array.isArray(value)) return value.some((item) => isThere(item, [field, ...deeper]));
  return typeof value === "object" && value !== null && isThere((value as Record<string, unknown>)[field], deeper);
}

export interface Speakers {
  readonly members: ControlState["members"];
  /** The newest version that each member has announced. */
  readonly spoken: ReadonlyMap<NodeId, number>;
  /** The oldest supported version, which is assumed for members that have not been seen. */
  readonly oldest: number;
}

/**
 * Returns why `command` cannot be proposed yet and what to do, or null if every member supports it.
 * Enforces invariant entries-are-understood.
 */
export function notUnderstood(
  command: CommandBody,
  { members, spoken, oldest }: Speakers,
  versions: CommandVersions = commandVersions,
): Refusal | null {
  const needed = versionNeeded(command, versions);
  if (needed <= oldest) return null;
  const named = (isMeant: (version: number | undefined) => boolean): string =>
    members.flatMap(({ id, name }) => (isMeant(spoken.get(id)) ? [name] : [])).join(", ");
  const old = named((version) => version !== undefined && version < needed);
  const silent = named((version) => version === undefined);
  if (old === "" && silent === "") return null;
  const upgrade = old === "" ? [] : [`upgrade pg_replica on ${old}`];
  const start = silent === "" ? [] : [`start or remove ${silent}, not seen since this agent started`];
  const what = `${command.type} needs version ${needed} of the peer protocol on every member`;
  return refusal("old-member", `${what}: ${[...upgrade, ...start].join("; ")}`);
}
