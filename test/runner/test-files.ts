// Finds the test files that a path on the command line names.
import { existsSync, readdirSync, statSync } from "node:fs";
import { join, relative } from "node:path";
import { UsageError } from "../../simulation/runner/arguments.js";

export function testFiles(path: string): string[] {
  if (!existsSync(path)) throw new UsageError(`"${path}" does not exist; name a file or folder in test/`);
  const inside = statSync(path).isDirectory() ? readdirSync(path, { recursive: true, encoding: "utf8" }) : [""];
  return inside.map((name) => relative(".", join(path, name))).filter((file) => file.endsWith(".test.ts"));
}
