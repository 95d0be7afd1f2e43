/** Setup and cleanup shared by all benchmarks. */
import { chmod, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describeError } from "../../src/control/errors.js";

/** Exits with the code that `main` returns, or with 2 if it fails. */
export function runBenchmark(name: string, main: () => Promise<number>): void {
  main().then(
    (code) => process.exit(code),
    (error: unknown) => {
      note(`${name}: ${describeError(error)}`);
      process.exit(2);
    },
  );
}

/** The directory for the servers' files. It is removed afterwards, unless the caller keeps it. */
export async function inDirectory<T>(keep: boolean, use: (directory: string) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(tmpdir(), "pg_replica-bench-"));
  await chmod(directory, 0o711);
  try {
    return await use(directory);
  } finally {
    if (keep) note(`the servers' directory is ${directory}`);
    else await rm(directory, { recursive: true, force: true });
  }
}

/** Shared by all pairs of a benchmark, to avoid adding listeners for each. */
let stopped: Promise<never> | null = null;

/** Ctrl-C stops the measurement and the processes that it started. */
export async function unlessStopped<T>(work: Promise<T>): Promise<T> {
  stopped ??= new Promise<never>((_, reject) => {
    const stop = () => reject(new Error("stopped"));
    // Keep the handler installed: `timeout` signals both the process and its group, and the second signal would
    // interrupt the cleanup.
    process.on("SIGINT", stop).on("SIGTERM", stop).on("SIGHUP", stop);
  });
  // Errors are expected once the servers have been stopped.
  work.catch(() => undefined);
  return Promise.race([work, stopped]);
}

/** Prints progress to standard error. Standard output is reserved for the result. */
export function note(text: string): void {
  console.error(text);
}

/** @throws Error if the option is not a positive integer */
export function wholeNumber(option: string, text: string): number {
  const value = Number(text);
  if (!Number.isInteger(value) || value < 1) throw new Error(`${option} must be a positive integer, not "${text}"`);
  return value;
}

/** Reads a comma-separated list, which by default has all names. @throws Error for any other name */
export function subset<const T extends string>(
  option: string,
  list: string | undefined,
  all: readonly T[],
): readonly T[] {
  const known = (name: string) => {
    const found = all.find((one) => one === name);
    if (found === undefined) throw new Error(`${option} takes ${all.join(", ")}, not "${name}"`);
    return found;
  };
  return list?.split(",").map(known) ?? all;
}
