/** The commands that a major upgrade needs besides its operation. */

import * as v from "valibot";
import { CommandError } from "../../../agent/errors.js";
import { command } from "../../../agent/requests/command.js";
import { requireNoOperation } from "../../../agent/requests/context.js";
import { nodeArg, outline } from "../../../agent/requests/schemas.js";
import { activeOperation } from "../../../control/operations/progress.js";
import type { CheckRequest, NodeCheck } from "../tasks/types.js";

export interface UpgradeAccess {
  /** Starts the check unless it has been started. Resolves with null if it has not ended after a short wait. */
  check(id: string, request: Omit<CheckRequest, "node" | "release">): Promise<NodeCheck | null>;
  /** In base64. */
  parcelPart(part: number): Promise<string>;
}

export interface UpgradeNode {
  readonly upgrade: UpgradeAccess | undefined;
}

function accessOf({ upgrade }: UpgradeNode): UpgradeAccess {
  if (upgrade !== undefined) return upgrade;
  throw new CommandError("no-server", "a witness has no server");
}

const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));

/** Starts a check, and is then repeated with the same `id` until it returns the result instead of null. */
export const checkUpgrade = command({
  args: v.object({
    node: nodeArg,
    id: v.string(),
    major: count,
    bindir: v.optional(v.pipe(v.string(), v.startsWith("/"))),
    rehearses: v.boolean(),
  }),
  result: outline<NodeCheck | null>(v.nullable(v.object({ problems: v.array(v.unknown()) }))),
  permission: "admin",
  runsOn: "namedNode",
  run(context, { id, major, bindir, rehearses }, node: UpgradeNode) {
    requireNoOperation(context);
    const isPrimary = context.view().self.role === "primary";
    return accessOf(node).check(id, { target: { major, bindir }, isPrimary, rehearses });
  },
});

/** Returns one part of what the standbys need, in base64. It contains the catalogs, and with them the roles' secrets. */
export const upgradeParcel = command({
  args: v.object({ part: count }),
  result: v.string(),
  permission: "admin",
  runsOn: "receiver",
  run(context, { part }, node: UpgradeNode) {
    if (activeOperation(context.state())?.plan.kind === "majorUpgrade") return accessOf(node).parcelPart(part);
    throw new CommandError("no-operation", "no major upgrade is in progress");
  },
});
