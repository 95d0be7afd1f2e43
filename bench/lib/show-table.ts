/** Prints a table on the terminal. */
import Table from "cli-table3";

/** The first line is the heading. A table without other lines is left out. */
export function showTable([head = [], ...lines]: string[][]): void {
  if (lines.length === 0) return;
  const table = new Table({ head, style: { head: [], border: [], compact: true } });
  table.push(...lines);
  console.log(table.toString());
}
