/** The result of a comparison, for programs and for people. */

import { type Format, formatBytes, formatted, printable } from "../../../cli/output/formats.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { describeSubject } from "../state/record.js";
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

export function formatReport(report: Report, format: Format, terminal: Terminal): string {
  const rows = [
    ...report.differences.map((one) => ({ one, result: one.kind, detail: describeDifference(one) })),
    ...report.not_compared.map((one) => ({ one, result: "not compared", detail: one.reason })),
  ].map(({ one: { node, database, table }, result, detail }) => ({ node, database, table, result, detail }));
  const columns = ["node", "database", "table", "result", "detail"];
  return formatted(format, report, [columns, rows], () => pretty(report, terminal));
}

function pretty(report: Report, { colors }: Terminal): string {
  const { primary, differences, not_compared: omissions, equal_nodes: equal } = report;
  const blocks = differences.map((difference) => {
    const { node, groups, suspects, examples } = difference;
    const lines = [
      `  Found:    ${describeDifference(difference)}`,
      ...(examples.length === 0 ? [] : [`  Rows at:  ${examples.join(" ")}`]),
      `  Nodes:    ${groups.map((group) => (group.length > 1 ? `${group.join(", ")} agree` : `${group} is alone`)).join("; ")}`,
      `  Suspect:  ${suspects.join(", ")}`,
    ];
    const title = `${colors.red("DIFFERENT")} ${printable(`node ${node}, ${describeSubject(difference)}`)}`;
    return [title, ...lines.map(printable)].join("\n");
  });
  const gaps = omissions
    .filter(({ is_expected }) => !is_expected)
    .map((gap) => `${colors.yellow("NOT COMPARED")} ${printable(`${describeOmitted(gap)}: ${gap.reason}`)}`);
  const expected = ["Left out:", ...expectedLines(omissions), "  indexes: use amcheck"].map(printable);
  const amount = `${counted(report.tables, "table")} (${formatBytes(report.bytes)})`;
  const verdict = equal.length === 0 ? "" : ` No difference on ${equal.join(", ")}.`;
  const summary = printable(`Compared ${amount} with node ${primary}.${verdict}`);
  return [expected.join("\n"), gaps.join("\n"), ...blocks, report.result === "equal" ? colors.green(summary) : summary]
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
  const what = difference.table === null ? "database" : "table";
  if (difference.kind === "unreadable") return `the ${what} is unreadable: ${difference.error}`;
  if (difference.kind === "missing") return `the ${what} is missing`;
  if (difference.kind === "extra") return `the primary does not have this ${what}`;
  const counts = (["different", "missing", "extra"] as const)
    .filter((kind) => difference[`${kind}_rows`] > 0)
    .map((kind) => counted(difference[`${kind}_rows`], `${kind} row`));
  return `${difference.is_partial ? "at least " : ""}${counts.join(", ")}`;
}

export function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}
