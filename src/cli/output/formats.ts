/** Output formats: tables for people, and JSON, YAML and TSV for programs. */
import Table from "cli-table3";
import { CliError } from "../errors.js";
import { yaml } from "./yaml.js";

export type Format = "pretty" | "json" | "yaml" | "tsv";
const formats: readonly Format[] = ["pretty", "json", "yaml", "tsv"];

export type Cell = string | number | boolean | null;
type Row = Readonly<Record<string, Cell>>;
export interface Rows {
  readonly columns: ReadonlyArray<{ readonly key: string; readonly title: string; readonly right?: boolean }>;
  readonly rows: readonly Row[];
}

/** @throws CliError */
export function parseFormat(text: string): Format {
  const name = text.toLowerCase().replace(/^yml$/, "yaml");
  const format = formats.find((known) => known === name);
  if (format !== undefined) return format;
  throw new CliError("bad-format", `unrecognized output format "${text}"`, `Use one of: ${formats.join(", ")}.`);
}

/** Formats a result: JSON and YAML show `data`, TSV shows `rows`, and the default format calls `pretty`. */
export function formatted(
  format: Format,
  data: unknown,
  [keys, rows]: readonly [keys: readonly string[], rows: readonly Row[]],
  pretty: () => string,
): string {
  switch (format) {
    case "json":
      return JSON.stringify(data, null, 2);
    case "yaml":
      return yaml(data);
    case "tsv":
      return tsv(keys, rows);
    case "pretty":
      return pretty();
  }
}

/** Draws an ASCII table with `title` in its top border, as in patronictl. */
export function prettyTable(title: string, table: Rows, paint: (row: number, text: string) => string): string {
  const line = { top: "-", mid: "-", bottom: "-", left: "|", right: "|", middle: "|" };
  const output = new Table({
    head: table.columns.map((column) => column.title),
    colAligns: table.columns.map((column) => (column.right === true ? "right" : "left")),
    chars: {
      top: line.top,
      "top-mid": "+",
      "top-left": "+",
      "top-right": "+",
      bottom: line.bottom,
      "bottom-mid": "+",
      "bottom-left": "+",
      "bottom-right": "+",
      left: line.left,
      "left-mid": "+",
      mid: line.mid,
      "mid-mid": "+",
      right: line.right,
      "right-mid": "+",
      middle: line.middle,
    },
    style: { head: [], border: [], compact: true },
  });
  table.rows.forEach((row, index) => {
    output.push(table.columns.map(({ key }) => paint(index, printable(cellText(row[key] ?? null)))));
  });
  return withTitle(output.toString(), title);
}

function withTitle(table: string, title: string): string {
  if (title === "") return table;
  const [border = "", ...rest] = table.split("\n");
  const head = `+ ${title} `;
  const upper = head.length < border.length ? `${head}${border.slice(head.length).replace(/^[-+]/, "+")}` : `${head}+`;
  return [upper, ...rest].join("\n");
}

/** Escapes control characters, because text from other hosts must not control the terminal. */
export function printable(text: string): string {
  return text.replace(/\p{Cc}/gu, (character) => `\\x${character.charCodeAt(0).toString(16).padStart(2, "0")}`);
}

function cellText(cell: Cell): string {
  return cell === null ? "" : String(cell);
}

/** Writes a header and one line per row. Tabs, line breaks and backslashes are escaped as in PostgreSQL's COPY. */
function tsv(keys: readonly string[], rows: readonly Row[]): string {
  const escaped = (cell: Cell) =>
    cellText(cell).replace(
      /[\\\t\n\r]/g,
      (character) => ({ "\\": "\\\\", "\t": "\\t", "\n": "\\n" })[character] ?? "\\r",
    );
  const lines = rows.map((row) => keys.map((key) => escaped(row[key] ?? null)).join("\t"));
  return [keys.join("\t"), ...lines].join("\n");
}

/** Formats a size, as in "16 B" or "1.5 MB". */
export function formatBytes(bytes: number): string {
  const units = ["B", "kB", "MB", "GB", "TB"];
  let value = bytes;
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`;
}
