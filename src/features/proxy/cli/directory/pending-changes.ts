/**
 * pending.json: what the running proxies still need before they match their files. After an interrupted `proxy setup`, the files
 * already hold the new options, so comparing options would not show it.
 */

import { join } from "node:path";
import * as v from "valibot";
import { CliError } from "../../../../cli/errors.js";
import { followSafely } from "../../../../cli/privileges/root.js";
import { readFileIfThere, removeFileSync, replaceFileDurably } from "../../../../storage/durable-file.js";
import { parseJson } from "./files.js";
import { listenAddress, listenersOf, type ProxySettings } from "./settings.js";

const changesSchema = v.object({
  /** For the controller. */
  follower: v.optional(v.literal("restart")),
  haproxy: v.optional(v.literal("restart")),
  pgbouncer: v.optional(v.picklist(["restart", "reload"])),
  /** The pooled port is part of the services' names, so the services of these ports must be removed. */
  formerPorts: v.optional(v.array(v.number())),
});
export type PendingChanges = v.InferOutput<typeof changesSchema>;

export const pendingChangesFile = (directory: string) => join(directory, "pending.json");

/** A restart disconnects clients, so only a new key or a new listening address causes one. */
export function withRestarts(
  pending: PendingChanges,
  before: ProxySettings | null,
  after: ProxySettings,
  hasNewKey: boolean,
): PendingChanges {
  const changes = { ...pending };
  if (hasNewKey || before === null) changes.follower = "restart";
  if (hasNewKey || (before && listenAddress(before)) !== listenAddress(after)) changes.pgbouncer = "restart";
  if (before === null) return changes;
  if (listenersOf(before) !== listenersOf(after)) changes.haproxy = "restart";
  if (before.pooledPort !== after.pooledPort) changes.formerPorts = [...(pending.formerPorts ?? []), before.pooledPort];
  return changes;
}

export function hasChanges(changes: PendingChanges): boolean {
  return Object.keys(changes).length > 0;
}

/** @throws CliError */
export function readPendingChanges(directory: string): PendingChanges {
  const file = pendingChangesFile(directory);
  const parsed = parseJson(changesSchema, readFileIfThere(file) ?? "{}");
  if (parsed !== null) return parsed;
  throw new CliError("no-pooler", `"${file}" is invalid`, "Delete it, repeat this command, and restart the proxies.");
}

export function savePendingChanges(directory: string, changes: PendingChanges): void {
  if (hasChanges(changes)) replaceFileDurably(pendingChangesFile(directory), JSON.stringify(changes));
  else clearPendingChanges(directory);
}

export function clearPendingChanges(directory: string): void {
  followSafely(directory, (name) => removeFileSync(pendingChangesFile(name)));
}
