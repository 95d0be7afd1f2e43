/** Normalizes the options that name a file or directory. */
import { homedir } from "node:os";
import { resolve } from "node:path";
import type { Command, Option } from "commander";
import { CliError } from "../errors.js";

export function takesPath({ flags }: Option): boolean {
  return /<(?:file|directory|path)>/.test(flags);
}

/** Expands a leading "~", which the shell leaves alone in `--option=~/file` and inside quotes. */
export function expandHome(path: string): string {
  return path.replace(/^~(?=\/|$)/, () => homedir());
}

export function absolutePath(path: string): string {
  return resolve(expandHome(path));
}

/** @throws CliError if a required path is empty, as after `-D "$UNSET"`, which would mean the current directory */
export function normalizePaths(command: Command): void {
  for (const option of command.options.filter(takesPath)) {
    const name = option.attributeName();
    const value: unknown = command.getOptionValue(name);
    if (value === "" && option.mandatory) {
      throw new CliError("bad-usage", `${option.long} is empty`, "If you used a shell variable, check that it is set.");
    }
    const source = command.getOptionValueSource(name);
    if (typeof value === "string") command.setOptionValueWithSource(name, expandHome(value), source);
    if (Array.isArray(value)) command.setOptionValueWithSource(name, value.map(expandHome), source);
  }
}
