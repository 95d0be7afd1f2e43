/** The result of a comparison, for programs and for people. */

import { type Format, formatBytes, formatted, printable } from "../../../cli/output/formats.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { describeSubject } from "../state/record.js";
import { adviceFor, type Coverage } from "./advice.js";
import type { Omission } from "./comparison.js";
import type { ReportedDifference } from "./tally.js";

export interface Report {
  readonly result: "equal" | "different" | "incomplete";
  readonly primary: string;
  /** The standbys that have no difference, and only expected omissions. */
  readonly equal_nodes: readonly string[];
  readonly tables: number;
  readonly bytes: number;
  readonly differences: readonly ReportedDifference[];
  readonly not_compared: readonly Omission[];
}

type Facts = Omit<Report, "result" | "equal_nodes">;

/** Of the things that are omitted for the same expected reason, only this many are named. */
const namedOmissions = 3;

export function reportOf(facts: Facts, standbys: readonly string[]): Report {
  const gaps = facts.not_compared.filter(({ is_expected }) => !is_expected);
  const isEqual = (standby: string) =>
    ![...facts.differences, ...gaps].some(({ node }) => node === standby || node === null);
  const result = facts.differences.length > 0 ? "different" : gaps.length > 0 ? "incomplete" : "equal";
  return { result, equal_nodes: standbys.filter(isEqual), ...facts };
}

export function formatReport(report: Report, coverage: Coverage, format: Format, terminal: Terminal): string {
  const rows = [
    ...report.differences.map((item) => ({
      item,
      result: item.kind,
      detail: `${item.relation === null ? "" : `${item.relation}: `}${describeDifference(item)}`,
    })),
    ...report.not_compared.map((item) => ({ item, result: "not compared", detail: item.reason })),
  ].map(({ item: { node, database, table }, result, detail }) => ({ node, database, table, result, detail }));
  const columns = ["node", "database", "table", "result", "detail"];
  return formatted(format, report, [columns, rows], () => pretty(report, coverage, terminal));
}

/** The differences as they are shown to people. Those of standbys that have outvoted the primary become one of the primary. */
export function headlinesOf({ primary, differences }: Report): ReportedDifference[] {
  const headlines = new Map<string, ReportedDifference>();
  for (const difference of differences) {
    const { database, table, relation, suspects, is_on_all_nodes } = difference;
    const node = suspects.includes(difference.node) ? difference.node : primary;
    const key = JSON.stringify([node, database, table, relation, is_on_all_nodes]);
    const error = headlines.get(key)?.error ?? null;
    headlines.set(key, node === difference.node ? difference : { ...reversed(difference), node, error });
  }
  return [...headlines.values()];
}

function reversed(difference: ReportedDifference): ReportedDifference {
  const { kind, missing_rows, extra_rows } = difference;
  const opposite = kind === "missing" ? "extra" : kind === "extra" ? "missing" : kind;
  return { ...difference, kind: opposite, missing_rows: extra_rows, extra_rows: missing_rows };
}

function pretty(report: Report, coverage: Coverage, { colors }: Terminal): string {
  const { primary, not_compared: omissions, equal_nodes: equal } = report;
  const blocks = headlinesOf(report).map((difference) => {
    const { node, relation, groups, suspects, examples, example_pages: pages } = difference;
    const isCommon = difference.is_on_all_nodes;
    const agreement = groups.map((group) => (group.length > 1 ? `${group.join(", ")} agree` : `${group} is alone`));
    const lines = [
      ...(relation === null ? [] : [`  In:       ${relation}`]),
      `  Found:    ${describeDifference(difference)}`,
      ...(examples.length === 0 ? [] : [`  Rows at:  ${examples.join(" ")}`]),
      ...(pages.length === 0 ? [] : [`  Pages:    ${pages.join(" ")}`]),
      `  Nodes:    ${isCommon ? groups.flat().join(", ") : agreement.join("; ")}`,
      ...(isCommon ? [] : [`  Suspect:  ${suspects.join(", ")}`]),
    ];
    const who = isCommon ? "all compared nodes" : node === primary ? `the primary ${node}` : `node ${node}`;
    const title = `${colors.red(isCommon ? "DAMAGED" : "DIFFERENT")} ${printable(`${who}, ${describeSubject(difference)}`)}`;
    return [title, ...lines.map(printable)].join("\n");
  });
  const gaps = omissions
    .filter(({ is_expected }) => !is_expected)
    .map((gap) => `${colors.yellow("NOT COMPARED")} ${printable(`${describeOmitted(gap)}: ${gap.reason}`)}`);
  const expected = expectedLines(omissions).map(printable);
  const amount = `${counted(report.tables, "table")} (${formatBytes(report.bytes)})`;
  const verdict = equal.length === 0 ? "" : ` No difference on ${equal.join(", ")}.`;
  const summary = printable(`Compared ${amount} with node ${primary}.${verdict}`);
  return [
    expected.length === 0 ? "" : ["Left out:", ...expected].join("\n"),
    gaps.join("\n"),
    ...blocks,
    report.result === "equal" ? colors.green(summary) : summary,
    ...adviceFor({ ...report, ...coverage }).map((lines) => lines.map(printable).join("\n")),
  ]
    .filter((block) => block !== "")
    .join("\n\n");
}

function expectedLines(omissions: readonly Omission[]): string[] {
  const expected = omissions.filter(({ is_expected }) => is_expected);
  return [...new Set(expected.map(({ reason }) => reason))].map((reason) => {
    const all = expected.filter((omission) => omission.reason === reason);
    const more = all.length > namedOmissions ? ` and ${all.length - namedOmissions} more` : "";
    return `  ${all.slice(0, namedOmissions).map(describeOmitted).join(", ")}${more}: ${reason}`;
  });
}

function describeOmitted(omission: Omission): string {
  const { node, database, table } = omission;
  if (database === null && table === null) return node === null ? "the remaining data" : `node ${node}`;
  const place = database === null ? "" : ` in "${database}"`;
  const subject = table === null ? describeSubject(omission) : `${table}${place}`;
  return node === null ? subject : `node ${node}, ${subject}`;
}

function describeDifference(difference: ReportedDifference): string {
  const { kind, table, relation, error, different_pages: pages } = difference;
  const what = relation !== null ? "it" : table === null ? "the database" : "the table";
  if (kind === "unreadable") return `${what} is unreadable or damaged: ${error}`;
  if (kind === "missing") return `${what} is missing`;
  if (kind === "extra") return `${what} is extra`;
  const counts = (["different", "missing", "extra"] as const)
    .filter((sort) => difference[`${sort}_rows`] > 0)
    .map((sort) => counted(difference[`${sort}_rows`], `${sort} row`));
  if (pages > 0) counts.push(counted(pages, "different page"));
  return `${difference.is_partial ? "at least " : ""}${counts.join(", ")}${error === null ? "" : `; ${error}`}`;
}

export function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}
