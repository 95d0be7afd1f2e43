/** `config show`, `config diff` and `config history`. */
import { type Difference, diffDocuments } from "../../control/config/diff.js";
import { nodeConfig } from "../../control/state/config.js";
import { memberNamed, readView } from "../client/agent-client.js";
import { CliError, exitCodes } from "../errors.js";
import { agentOf, type TargetFlags } from "../options/options.js";
import { formatted, parseFormat, prettyTable, printable } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";
import { readConfigFile, toYaml } from "./yaml-file.js";

export async function runShow(
  wanted: number | undefined,
  flags: TargetFlags & { readonly node?: string },
  terminal: Terminal,
): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  if (format === "tsv") throw new CliError("bad-format", "the configuration is not a table", "Use yaml or json.");
  const agent = await agentOf(flags);
  const { version, document } = await agent.call("configGet", { version: wanted });
  const { node } = flags;
  if (node !== undefined && document.nodes?.[node] === undefined) memberNamed(await readView(agent), node);
  const shown = node === undefined ? document : { postgresql: nodeConfig(document, node) };
  if (format === "pretty")
    terminal.print(`# version ${version}${version === 0 ? ": each node uses only its own files" : ""}`);
  terminal.print(format === "json" ? JSON.stringify(shown, null, 2) : toYaml(shown).trimEnd());
}

/** Each operand is a version or a file. A single file is compared as `apply` would, and no operand shows the last change. */
export async function runDiff(
  [first, second]: readonly [string | undefined, string | undefined],
  flags: TargetFlags & { readonly exitCode?: boolean },
  terminal: Terminal,
): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const agent = await agentOf(flags);
  const { version } = await agent.call("configGet");
  const isVersion = (operand: string) => /^\d+$/.test(operand);
  const read = async (operand: string) =>
    (await (isVersion(operand) ? agent.call("configGet", { version: Number(operand) }) : readConfigFile(operand)))
      .document;
  const firstDocument = await read(first ?? String(Math.max(0, version - 1)));
  const secondDocument = await read(second ?? String(version));
  const isProposal = first !== undefined && second === undefined && !isVersion(first);
  const differences = isProposal
    ? diffDocuments(secondDocument, firstDocument)
    : diffDocuments(firstDocument, secondDocument);
  const pretty = () => prettyDifferences(differences, terminal) || "no differences";
  terminal.print(formatted(format, differences, differenceTable(differences), pretty));
  if (flags.exitCode && differences.length > 0)
    throw new CliError("differs", "the configurations differ", "", exitCodes.failed);
}

export function differenceTable(differences: readonly Difference[]) {
  return [["path", "before", "after"], differences.map((difference) => ({ ...difference }))] as const;
}

export function prettyDifferences(differences: readonly Difference[], { colors }: Terminal): string {
  return differences
    .flatMap(({ path, before, after }) => [
      ...(before === null ? [] : [colors.red(printable(`- ${path}: ${before}`))]),
      ...(after === null ? [] : [colors.green(printable(`+ ${path}: ${after}`))]),
    ])
    .join("\n");
}

const historyColumns = [
  { key: "version", title: "Version", right: true },
  { key: "at", title: "Time" },
  { key: "node", title: "Node" },
  { key: "summary", title: "Change" },
];

export async function runConfigHistory(flags: TargetFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const rows = await (await agentOf(flags)).call("revisions");
  const pretty = () =>
    rows.length === 0
      ? "the cluster configuration has never been changed"
      : prettyTable("Configuration history", { columns: historyColumns, rows }, (_row, text) => text);
  terminal.print(formatted(format, rows, [historyColumns.map(({ key }) => key), rows], pretty));
}
