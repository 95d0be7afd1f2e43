/** What is measured, and the budgets. */
import { summarize } from "../lib/statistics.js";

export const rows = ["join", "restart", "secure", "move"] as const;
export type Row = (typeof rows)[number];

/** In milliseconds. */
export type Times = Readonly<Record<Row, number>>;

export const factor = 2;
/** For the work that does not grow with the database and that the bare tools lack, such as starting the agents. */
export const allowanceMs: Times = { join: 2000, restart: 1000, secure: 3000, move: 8000 };

/** Returns the median time of three restarts. */
export async function restarts(restart: () => Promise<number>): Promise<number> {
  return summarize([await restart(), await restart(), await restart()]).median;
}
