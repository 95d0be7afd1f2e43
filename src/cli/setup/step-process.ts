/**
 * Runs the steps of `setup` and `leave` in a child process as the server's user. Root never writes to that user's directories,
 * and secrets travel over a pipe instead of in arguments. Each step and each answer is a line of JSON.
 *
 * One process serves a command's steps in turn, because most of them take less time than its start. It ends when a step
 * fails, or with the command.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import type { Socket } from "node:net";
import { onLines } from "../../storage/lines.js";
import { CliError, describeError, exitCodeOf, exitCodes, hintOf } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { ownProgram } from "../run.js";
import { becomeServerUser, cleanEnvironment } from "./host.js";

type Answer =
  | { readonly kind: "done"; readonly result?: unknown }
  | { readonly kind: "failed"; readonly message: string; readonly hint: string };

/** The processes that wait for a step, by their command. */
const idle = new Map<string, StepProcess>();

/**
 * Returns the step's result.
 * @param command a hidden command that calls `serveSteps`
 * @throws CliError
 */
export async function runInChild(command: string, step: object): Promise<unknown> {
  const waiting = idle.get(command);
  idle.delete(command);
  const child = waiting?.isRunning ? waiting : new StepProcess(command);
  const result = await child.perform(step);
  idle.set(command, child);
  return result;
}

class StepProcess {
  readonly #child;
  readonly #closed;
  #onAnswer: (line: string) => void = () => undefined;

  constructor(command: string) {
    const [program = "", ...args] = ownProgram();
    this.#child = spawn(program, [...args, command], {
      cwd: "/",
      env: cleanEnvironment(),
      stdio: ["pipe", "pipe", "inherit"],
      // A process group of its own, which the child ends if this process dies.
      detached: true,
    });
    this.#closed = once(this.#child, "close");
    this.#child.stdin.on("error", () => undefined);
    onLines(this.#child.stdout, (line) => this.#onAnswer(line));
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  async perform(step: object): Promise<unknown> {
    // An idle process must not keep the command from ending.
    const handles = [this.#child, this.#child.stdout as Socket];
    for (const handle of handles) handle.ref();
    const answered = new Promise<string>((resolve) => {
      this.#onAnswer = resolve;
    });
    this.#child.stdin.write(`${JSON.stringify(step)}\n`);
    const line = await Promise.race([answered, this.#closed.then(() => null)]);
    const answer: Answer | null = line === null ? null : JSON.parse(line);
    if (answer?.kind === "done") {
      for (const handle of handles) handle.unref();
      return answer.result;
    }
    const [status, signal] = await this.#closed;
    throw new CliError(
      "setup-failed",
      answer?.message ?? `a step ended with ${signal ?? `status ${status}`}`,
      answer?.hint ?? "Run this command again to continue.",
      status === exitCodes.refused ? exitCodes.refused : exitCodes.failed,
    );
  }
}

/** Performs the steps on standard input until that ends or a step fails. */
export async function serveSteps<T>(
  terminal: Terminal,
  perform: (step: T, terminal: Terminal) => Promise<unknown>,
): Promise<void> {
  becomeServerUser();
  const send = (answer: Answer) => terminal.print(JSON.stringify(answer));
  // What init and join print is advice on starting the node, which setup does itself.
  const quiet = { ...terminal, interactive: process.stderr.isTTY === true, print: () => undefined };
  // An orphaned initdb or pg_basebackup would interfere with the next attempt.
  const abort = () => process.kill(-process.pid, "SIGKILL");
  const served = Promise.withResolvers<void>();
  onLines(process.stdin, async (line) => {
    process.stdin.once("end", abort);
    try {
      send({ kind: "done", result: await perform(JSON.parse(line), quiet) });
    } catch (error) {
      send({ kind: "failed", message: describeError(error), hint: hintOf(error) });
      process.exitCode = exitCodeOf(error);
      served.resolve();
    } finally {
      process.stdin.off("end", abort);
    }
  });
  process.stdin.once("end", served.resolve);
  await served.promise;
  process.stdin.destroy();
}
