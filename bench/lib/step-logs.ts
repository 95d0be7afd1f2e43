/** Keeps the part of the servers' logs that belongs to one step of a benchmark. */
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { note } from "./run.js";

/** Copies to `target` what is logged in `directory` during `run`, if that throws or if its result calls for it. */
export async function withLogs<T>(
  directory: string,
  target: string,
  run: () => Promise<T>,
  shouldKeep: (result: T) => boolean,
): Promise<T> {
  const list = () => readdirSync(directory).filter((file) => file.endsWith(".log"));
  const sizes = new Map(list().map((file) => [file, statSync(join(directory, file)).size]));
  const keep = () => {
    mkdirSync(target, { recursive: true });
    for (const file of list()) {
      writeFileSync(join(target, file), readFileSync(join(directory, file)).subarray(sizes.get(file)));
    }
    note(`the logs are in ${target}`);
  };
  const result = await run().catch((error: unknown) => {
    keep();
    throw error;
  });
  if (shouldKeep(result)) keep();
  return result;
}
