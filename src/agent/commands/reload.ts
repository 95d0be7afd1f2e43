/** Reloads one member's configuration and reports what PostgreSQL accepted. */

import * as v from "valibot";
import type { Member } from "../../control/state/member.js";
import { describeFinding, isProblem } from "../../control/values/findings.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import { type CommandContext, namedMember } from "../requests/context.js";
import { onlyNode } from "../requests/schemas.js";
import { waitUntil, withTimeout } from "../runtime/clock.js";
import { requireServer } from "./node.js";

/** For each question to the server. Together with the readiness checks, they must fit in a request between agents. */
const probeTimeoutMs = 1000;
const pollMs = 20;

export const reload = command({
  args: onlyNode,
  result: v.string(),
  permission: "operate",
  grantable: true,
  runsOn: "namedNode",
  run: (context, { node }) => reloadNode(context, namedMember(context, node)),
});

async function reloadNode(context: CommandContext, member: Member): Promise<string> {
  const node = `node "${member.name}"`;
  requireServer(context, member);
  const before = await optional(context, context.restartProbes?.loadTime());
  if (!(await context.reloadServer())) {
    throw new CommandError("no-server", `the server of ${node} is not running`, "See that node's log.");
  }
  const [isLoaded, findings] = await Promise.all([hasReloaded(context, before), context.checkReadiness([])]);
  const rejected = findings.filter(({ isRejectedByReload }) => isRejectedByReload);
  if (rejected.length > 0) {
    throw new CommandError(
      "reload-rejected",
      `PostgreSQL rejected configuration changes on ${node}: ${rejected.map(({ problem }) => problem).join("; ")}`,
      [...new Set(rejected.map(({ fix }) => fix))].join(" "),
      "22023",
    );
  }
  if (!isLoaded || !findings.every(isProblem)) {
    return `${node} was signaled to reload, but the result could not be verified; see its log`;
  }
  const pending = (await optional(context, context.restartProbes?.pending()))?.settings;
  const warnings = findings.filter(({ check, blocks }) => check === "configuration" || blocks.includes("restart"));
  return [
    `${node} reloaded its configuration${describePending(pending)}`,
    ...warnings.map((finding) => `warning: ${node} ${describeFinding(finding)}`),
  ].join("\n");
}

function describePending(settings: readonly string[] | undefined): string {
  if (settings === undefined) return "; could not check whether a restart is required, see pg_replica list";
  return settings.length === 0 ? "" : `; restart required for ${settings.join(", ")}`;
}

async function hasReloaded(context: CommandContext, before: string | undefined): Promise<boolean> {
  const { clock, restartProbes } = context;
  if (before === undefined) return false;
  const isNewer = async () => ((await optional(context, restartProbes?.loadTime())) ?? before) !== before;
  return waitUntil(clock, isNewer, 2 * probeTimeoutMs, pollMs);
}

/** A reload may be the remedy for a server that does not answer, so it must not depend on an answer. */
async function optional<T>({ clock }: CommandContext, answer: Promise<T> | undefined): Promise<T | undefined> {
  if (answer === undefined) return undefined;
  return (
    (await withTimeout(
      clock,
      probeTimeoutMs,
      answer.catch(() => undefined),
    )) ?? undefined
  );
}
