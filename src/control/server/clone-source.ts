/** Where a node is cloned from. */

import { hasRepository } from "../features.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn } from "../values/lsn.js";
import type { NodeView } from "../view/node-view.js";
import { describeIncompleteSource } from "./volumes/findings.js";

export interface CloneStandby {
  readonly node: string;
  readonly replayLsn: Lsn;
}

export interface CloneRequest {
  /** From `reinit --source`: "primary", "standby", "command", "repository" or a node's name. */
  readonly requested: string | undefined;
  /** pg_replica.clone_command is set. */
  readonly hasCommand: boolean;
  /** pg_replica.clone_from is "standby". */
  readonly prefersStandby: boolean;
  /** Null without backups. It is preferred if pg_replica.clone_from names it, and begun if a clone from it was interrupted. */
  readonly repository?: { readonly isPreferred: boolean; readonly isBegun: boolean } | null;
  /** The previous re-clone or rewind did not bring the node back, or its data is already deleted. */
  readonly isRetry: boolean;
  readonly primary: string;
  /** The other data nodes in this node's site. */
  readonly nearby?: readonly string[] | undefined;
  /** The standbys with a recorded difference. */
  readonly suspects?: readonly string[] | undefined;
}

export type CloneSource<T> =
  { readonly kind: "command" | "repository" | "primary" } | { readonly kind: "standby"; readonly standby: T };

const keywords: readonly string[] = ["primary", "standby", "command", "repository"];

/** False if the choice does not depend on the standbys, which then need not be contacted. */
export function considersStandbys(request: CloneRequest): boolean {
  const { requested, prefersStandby, primary, nearby = [], repository } = request;
  const isPrimaryRemote = nearby.length > 0 && !nearby.includes(primary);
  return requested === undefined
    ? prefersStandby || isPrimaryRemote
    : !["primary", "command", primary].includes(requested) && !(repository && requested === "repository");
}

/**
 * Returns the sources to try, in order. An operator's choice has no fallback while the node still has its data.
 * @param standbys those that stream from the primary
 */
export function chooseCloneSources<T extends CloneStandby>(
  request: CloneRequest,
  standbys: readonly T[],
): CloneSource<T>[] {
  const { requested, hasCommand, isRetry, primary, prefersStandby, nearby = [] } = request;
  const isNear = ({ node }: CloneStandby) => nearby.includes(node);
  const isPreferred = (standby: CloneStandby) => isNear(standby) || (prefersStandby && !nearby.includes(primary));
  const sources: CloneSource<T>[] = [];
  const isAutomatic = requested === undefined;
  const { repository } = request;
  const wantsRepository = repository && (isAutomatic ? repository.isPreferred : requested === "repository");
  if (wantsRepository && isRetry && repository.isBegun) return [{ kind: "repository" }, { kind: "primary" }];
  // Retry from the primary only, because the same backup could fail in the same way for ever.
  if (isAutomatic && isRetry) return [{ kind: "primary" }];
  if (hasCommand && (isAutomatic || requested === "command")) sources.push({ kind: "command" });
  if (wantsRepository) sources.push({ kind: "repository" });
  const [standby] = standbys
    .filter(({ node }) => requested === node || !request.suspects?.includes(node))
    .filter((standby) => (isAutomatic ? isPreferred(standby) : requested === "standby" || requested === standby.node))
    .sort((a, b) => Number(isNear(b)) - Number(isNear(a)) || compareLsn(b.replayLsn, a.replayLsn));
  if (standby !== undefined && considersStandbys(request)) sources.push({ kind: "standby", standby });
  if (isAutomatic || isRetry || requested === "primary" || requested === primary) sources.push({ kind: "primary" });
  return sources;
}

export const cloneSourceHint = 'Use "primary", "standby", "command", "repository" or the name of a streaming standby.';

/** Returns why `node` cannot be cloned from the requested source, or null. */
export function whyNotCloneSource(view: NodeView, node: string, requested: string): string | null {
  const { members, primary } = view;
  // Without backups, "repository" is an ordinary name.
  const isName = requested === "repository" && !hasRepository(view);
  if (isName && !members.some(({ name }) => name === requested)) return "backups are not set up";
  const standbys = members.filter(
    ({ name, role, state }) => name !== node && role === "standby" && state === "streaming",
  );
  if (requested === "standby" && standbys.length === 0) return "no other standby is streaming";
  const meant = standbys.filter(({ name }) => requested === "standby" || requested === name);
  if (meant[0] !== undefined && meant.every(({ facts }) => facts?.lacksVolume))
    return describeIncompleteSource(meant[0].name);
  const isKeyword = keywords.includes(requested) && !isName;
  if (isKeyword || requested === primary || standbys.some(({ name }) => name === requested)) return null;
  if (requested === node) return `node "${node}" cannot be cloned from itself`;
  const isMember = members.some(({ name }) => name === requested);
  return isMember ? `node "${requested}" is not a streaming standby` : `node "${requested}" does not exist`;
}

export function describeCloneSource(requested: string | undefined, hasBackups: boolean): string {
  if (requested === undefined) return "its configured source (by default the primary)";
  if (!keywords.includes(requested)) return `node "${requested}"`;
  if (requested === "repository") return hasBackups ? "the backup repository" : `node "${requested}"`;
  return requested === "command" ? "pg_replica.clone_command" : requested === "standby" ? "a standby" : "the primary";
}
