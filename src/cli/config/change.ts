/** The steps that all commands share which change the cluster configuration: preview, confirmation and report. */
import type { ChangeRequest, ChangeResult } from "../../agent/config/messages.js";
import { readInformedView } from "../client/agent-client.js";
import { warnOfCommits } from "../client/preflight.js";
import { CliError, exitCodes } from "../errors.js";
import { agentOf, type ChangeFlags } from "../options/options.js";
import { formatted, parseFormat, printable } from "../output/formats.js";
import { confirm, type Terminal } from "../output/terminal.js";
import { differenceTable, prettyDifferences } from "./show.js";
import { readConfigFile } from "./yaml-file.js";

export type ConfigChangeFlags = ChangeFlags & { readonly ifVersion?: number };

/** @throws CliError if the change is refused, or if it was committed and a node could not apply it */
export async function runChange(request: ChangeRequest, flags: ConfigChangeFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const agent = await agentOf(flags);
  const send = (dry_run: boolean, base: number | null) => agent.call("configChange", { ...request, base, dry_run });
  const isDryRun = flags.dryRun === true;
  let result = await send(isDryRun || flags.yes !== true, flags.ifVersion ?? request.base ?? null);
  if (format === "pretty" && result.changed) terminal.print(prettyDifferences(result.differences, terminal));
  for (const warning of result.warnings) terminal.note(printable(`warning: ${warning}`));
  if (result.changed && (isDryRun || flags.yes !== true))
    warnOfCommits(await readInformedView(agent), terminal, { config: result.differences });
  if (!isDryRun && flags.yes !== true) {
    if (result.changed) await confirm(terminal, "change the cluster configuration", false);
    // The user agreed to a change of this version only.
    result = await send(false, result.version);
  }
  terminal.print(
    formatted(format, result, differenceTable(result.differences), () => describeResult(result, isDryRun)),
  );
  const failed = result.nodes.find(({ state }) => state === "failed");
  if (failed !== undefined) {
    const hint = 'The node keeps trying. To undo the change, run "pg_replica config rollback".';
    const message = `node "${failed.node}" could not apply version ${result.version}: ${failed.error}`;
    throw new CliError("not-applied", message, hint, exitCodes.failed);
  }
}

function describeResult({ changed, version, nodes }: ChangeResult, isDryRun: boolean): string {
  if (!changed) return `no changes; the configuration remains at version ${version}`;
  if (isDryRun) return `would do: commit configuration version ${version + 1}`;
  const named = (wanted: string) => nodes.flatMap(({ node, state }) => (state === wanted ? [node] : [])).join(", ");
  const restarts = [...new Set(nodes.flatMap((node) => node.pending_restart))].join(", ");
  const lines = [
    `committed configuration version ${version}`,
    named("applied") && `applied on ${named("applied")}`,
    named("pending") && `not yet applied on ${named("pending")}, which will catch up automatically`,
    restarts && `a restart is needed for ${restarts}: run "pg_replica restart --rolling --pending"`,
  ];
  return lines.filter((line) => line !== "").join("\n");
}

export async function runApply(file: string, flags: ConfigChangeFlags, terminal: Terminal): Promise<void> {
  const { document, locate } = await readConfigFile(file);
  await runChange({ document }, flags, terminal).catch((error: unknown) => Promise.reject(locate(error)));
}
