/** The table of docs/internals/fence.md. */
import { readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { writeBetween } from "../../../bench/report/document.js";
import { type Outcome, situations } from "./fence-classes.js";

export interface MeasuredRow {
  readonly name: string;
  /** In the order of the situations. */
  readonly outcomes: readonly Outcome[];
  readonly harmless: string | undefined;
}

const path = fileURLToPath(new URL("../../../../docs/internals/fence.md", import.meta.url));
const begin = "<!-- fence: written by `npm run fence-table` -->";
const end = "<!-- end of fence -->";

/** The page without the rows that this server does not have. */
export function readPage(absent: readonly string[]): string {
  const lines = readFileSync(path, "utf8").split("\n");
  return lines.filter((line) => !absent.some((name) => line.startsWith(`| ${name} |`))).join("\n");
}

export function withTable(page: string, rows: readonly MeasuredRow[]): string {
  const head = ["", ...situations.map(({ title }) => title), "why it may be done without a lease"];
  const body = rows.map(({ name, outcomes, harmless }) => [name, ...outcomes, harmless ?? ""]);
  const lines = [head, head.map(() => "---"), ...body].map((cells) => `| ${cells.join(" | ")} |`);
  return writeBetween(page, begin, end, lines.join("\n"));
}

export function writePage(rows: readonly MeasuredRow[]): void {
  writeFileSync(path, withTable(readPage([]), rows));
}
