/** Finds the programs that a proxy runs. */
import { existsSync } from "node:fs";
import { resolve } from "node:path";

/** Falls back to Debian's path, which an ordinary user's PATH lacks. */
export function findProgram(name: string): string {
  const candidates = (process.env.PATH ?? "").split(":").map((directory) => resolve("/", directory, name));
  return candidates.find((path) => existsSync(path)) ?? `/usr/sbin/${name}`;
}
