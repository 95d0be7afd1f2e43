/** Asks a node for something that takes as long as the repository does. */
import { randomUUID } from "node:crypto";
import { CliError } from "../../../cli/errors.js";

/** Repeats the request while the node answers that it is working on it. The node limits the time without progress. */
export async function untilAnswered<T>(request: (ticket: string) => Promise<T>): Promise<T> {
  for (const ticket = randomUUID(); ; ) {
    try {
      return await request(ticket);
    } catch (error) {
      if (!(error instanceof CliError && error.code === "in-progress")) throw error;
    }
  }
}
