/** What every bench needs around its measurement. */
import { chmod, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

/** For the servers' files; removed afterwards, unless they are to be kept. */
export async function inDirectory<T>(keep: boolean, use: (directory: string) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(tmpdir(), "pg_replica-bench-"));
  await chmod(directory, 0o711);
  try {
    return await use(directory);
  } finally {
    if (keep) note(`the servers' folder is ${directory}`);
    else await rm(directory, { recursive: true, force: true });
  }
}

/** One for all pairs of a bench: each would add its listeners. */
let stopped: Promise<never> | null = null;

/** Ctrl-C ends the measurement, and what it started ends with it. */
export async function unlessStopped<T>(work: Promise<T>): Promise<T> {
  stopped ??= new Promise<never>((_, reject) => {
    const stop = () => reject(new Error("stopped"));
    // More than once: `timeout` sends it to the process and to its group, and the second one would end it in the middle of that.
    process.on("SIGINT", stop).on("SIGTERM", stop).on("SIGHUP", stop);
  });
  // What fails after that has been stopped is no news.
  work.catch(() => undefined);
  return Promise.race([work, stopped]);
}

/** Progress: the result alone goes to standard output. */
export function note(text: string): void {
  console.error(text);
}

/** @throws Error when the option's text is no whole number from 1 on */
export function wholeNumber(option: string, text: string): number {
  const value = Number(text);
  if (!Number.isInteger(value) || value < 1) throw new Error(`${option} takes a number from 1, not "${text}"`);
  return value;
}
