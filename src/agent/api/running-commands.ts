/**
 * Limits the commands that are in progress. A command goes on after its client has gone, so the limits on connections do not
 * cover it. Each command and kind of caller is counted by itself, so that a flood of one holds up no other.
 */
import { CommandError } from "../errors.js";

/** A command may start a process, open files or connect to a server. */
export const maxRunning = 32;
/** Includes the commands that wait for one of the running ones to end. */
export const maxAccepted = 512;

interface Line {
  accepted: number;
  readonly waiting: Array<() => void>;
}

export class RunningCommands {
  readonly #lines = new Map<string, Line>();

  /** @throws CommandError */
  async run<T>(caller: string, name: string, isLongPoll: boolean, command: () => Promise<T>): Promise<T> {
    const key = `${caller} ${name}`;
    const line = this.#lines.get(key) ?? { accepted: 0, waiting: [] };
    this.#lines.set(key, line);
    if (line.accepted >= maxAccepted) {
      const message = `too many "${name}" commands are in progress on this node (limit ${maxAccepted})`;
      throw new CommandError("too-many", message, "Stop the client that sends them, or try again later.", "53400");
    }
    line.accepted += 1;
    if (line.accepted > maxRunning && !isLongPoll) await new Promise<void>((start) => line.waiting.push(start));
    try {
      return await command();
    } finally {
      line.accepted -= 1;
      line.waiting.shift()?.();
    }
  }
}
