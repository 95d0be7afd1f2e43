/** Output, colors and prompts. Tests substitute their own Terminal. */
import { once } from "node:events";
import { createInterface } from "node:readline/promises";
import colors from "picocolors";
import type { Colors } from "picocolors/types.js";
import { CliError } from "../errors.js";

export interface Terminal {
  readonly interactive: boolean;
  readonly colors: Colors;
  print(text: string): void;
  /** Writes to standard error, so that programs can parse standard output. */
  note(text: string): void;
  ask(question: string): Promise<string>;
  clear(): void;
}

export function realTerminal(): Terminal {
  const onTerminal = process.stdout.isTTY === true;
  return {
    interactive: onTerminal && process.stdin.isTTY === true,
    colors: colors.createColors(onTerminal && process.env.NO_COLOR === undefined),
    print: (text) => void process.stdout.write(`${text}\n`),
    note: (text) => void process.stderr.write(`${text}\n`),
    ask: async (question) => {
      const reader = createInterface({ input: process.stdin, output: process.stdout });
      try {
        // Ctrl-D and Ctrl-C close the input, which counts as an empty answer.
        return await Promise.race([reader.question(question), once(reader, "close").then(() => "")]);
      } finally {
        reader.close();
      }
    },
    clear: () => {
      if (onTerminal) process.stdout.write("\x1b[2J\x1b[H");
    },
  };
}

export interface ChangeOptions {
  readonly yes: boolean;
  readonly dryRun: boolean;
}

/**
 * Asks for confirmation of a change. In a dry run, prints the change followed by `more` and returns false.
 * @throws CliError if the change is not confirmed
 */
export async function isAgreed(
  terminal: Terminal,
  what: string,
  { yes, dryRun }: ChangeOptions,
  more = "",
): Promise<boolean> {
  if (dryRun) terminal.print(`would do: ${what}${more}`);
  else await confirm(terminal, what, yes);
  return !dryRun;
}

/**
 * Prompts for confirmation, unless --yes was given.
 * @throws CliError if the answer is not yes, or if there is no terminal
 */
export async function confirm(terminal: Terminal, what: string, yes: boolean): Promise<void> {
  if (yes) return;
  if (!terminal.interactive) {
    throw new CliError("not-confirmed", `cannot ask for confirmation without a terminal: ${what}`, "Add --yes.");
  }
  const answer = await terminal.ask(`${what}? [y/N] `);
  if (!/^y(es)?$/i.test(answer.trim())) throw new CliError("not-confirmed", "canceled");
}
