/** What is measured, and the budgets. */
import { summarize } from "../lib/statistics.js";

export const rows = ["join", "restart", "backup", "secure", "move", "pause"] as const;
export type Row = (typeof rows)[number];

/** In milliseconds. */
export type Times = Readonly<Record<Row, number>>;

/** For the work that does not grow with the database and that the bare tools lack, such as starting the agents. */
const allowanceMs: Times = { join: 2000, restart: 1000, backup: 5000, secure: 3000, move: 8000, pause: 5000 };

/** A command may take twice as long as the bare tools, but clients may wait for only one restart. */
export function budgetOf(row: Row, bareMs: number): number {
  return (row === "pause" ? 1 : 2) * bareMs + allowanceMs[row];
}

/** Returns the median time of three restarts. */
export async function restarts(restart: () => Promise<number>): Promise<number> {
  return summarize([await restart(), await restart(), await restart()]).median;
}
