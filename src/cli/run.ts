/** Runs a command line and turns its outcome into an exit status. */

import { type Command, CommanderError } from "commander";
import { runtimeOptions } from "../postgres/server/runtime.js";
import { errorLines, exitCodeOf, exitCodes } from "./errors.js";

/** Set by the bundle from package.json. */
export const version: string = (globalThis as { PG_REPLICA_VERSION?: string }).PG_REPLICA_VERSION ?? "development";

/** Whether this is the self-contained program (scripts/bundle/standalone.sh): Node.js and the script are one file. */
export const standalone = (globalThis as { PG_REPLICA_STANDALONE?: boolean }).PG_REPLICA_STANDALONE === true;

/** Set by launcher.ts, which is the faster way to start. */
const { PG_REPLICA_LAUNCHER: launcher } = globalThis as { PG_REPLICA_LAUNCHER?: string };

/** Returns the executable and the leading arguments that start another pg_replica process. */
export function ownProgram(): string[] {
  return launcher === undefined ? lastingProgram() : [process.execPath, ...runtimeOptions, launcher];
}

/** Like `ownProgram`, for a command line that is written to a file. */
export function lastingProgram(): string[] {
  // In the self-contained program, argv[1] is the command name, not a script.
  return standalone ? [process.execPath] : [process.execPath, ...process.execArgv, process.argv[1] ?? ""];
}

/** Returns the error to print in place of the given one. */
export type Adviser = (error: unknown) => Promise<unknown>;

export async function runProgram(program: Command, argv: readonly string[], advise?: Adviser): Promise<number> {
  try {
    await program.parseAsync([...argv]);
    return Number(process.exitCode ?? exitCodes.done);
  } catch (error) {
    // Commander has printed its own message and hint.
    if (error instanceof CommanderError) return error.exitCode === 0 ? exitCodes.done : exitCodes.refused;
    process.stderr.write(errorLines((await advise?.(error).catch(() => null)) ?? error));
    return exitCodeOf(error);
  }
}

/** Runs a command line and sets the exit status of the process. */
export function runToEnd(program: Command, argv: readonly string[], advise?: Adviser): void {
  const unfinished = () => {
    process.stderr.write(
      "error: the command ended unexpectedly\nhint: This is a bug in pg_replica. Please report it.\n",
    );
    process.exitCode = exitCodes.failed;
  };
  // If the event loop empties before the command finishes, Node.js would otherwise exit with status 0.
  process.once("beforeExit", unfinished);
  // Exit quietly when the reader closes the pipe, as `head` does. Otherwise `watch` would run forever.
  process.stdout.on("error", (error: NodeJS.ErrnoException) => {
    if (error.code !== "EPIPE") process.stderr.write(`error: could not write to standard output: ${error.message}\n`);
    process.exit(exitCodes.failed);
  });
  // A rejoin or a witness must keep running even if its log cannot be written.
  process.stderr.on("error", () => undefined);
  void runProgram(program, argv, advise).then((code) => {
    process.off("beforeExit", unfinished);
    process.exitCode = code;
  });
}
