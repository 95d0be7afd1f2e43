/** Asks a node for something that takes as long as the repository or a busy machine does. */
import { randomUUID } from "node:crypto";
import { CliError } from "../../../cli/errors.js";

/** An agent or a server that is only slow causes these too. */
const silences: ReadonlySet<string> = new Set(["unreachable", "no-answer", "no-server", "not-validated"]);
const silencesInRow = 3;

/**
 * Repeats the request while the node answers that it is working on it. The node limits the time without progress.
 * @param request must be safe to repeat, or pass the ticket on, which makes the node do the work only once
 */
export async function untilAnswered<T>(request: (ticket: string) => Promise<T>): Promise<T> {
  const ticket = randomUUID();
  for (let silent = 0; ;) {
    try {
      return await request(ticket);
    } catch (error) {
      if (!(error instanceof CliError)) throw error;
      if (error.code === "in-progress") silent = 0;
      else if (!silences.has(error.code) || ++silent === silencesInRow) throw error;
    }
  }
}
