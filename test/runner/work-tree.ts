// Asks Git for the files of a work tree, and for those that have changed.
import { spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { UsageError } from "../../simulation/runner/arguments.js";
import type { Sources } from "./affected.js";

function git(cwd: string, ...args: string[]): string[] {
  const { status, stdout, stderr, error } = spawnSync("git", args, { cwd, encoding: "utf8" });
  if (status === 0) return stdout.split("\0").filter(Boolean);
  throw new UsageError(`--changed needs a Git clone and one of its commits: ${error?.message ?? stderr.trim()}`);
}

/** Includes uncommitted, new and deleted files, but not what `base` has gained since this branch left it. */
export function changedSince(base: string, top = "."): string[] {
  return [
    ...git(top, "diff", "-z", "--name-only", "--no-renames", "--merge-base", "--end-of-options", base, "--"),
    ...git(top, "ls-files", "-z", "--others", "--exclude-standard"),
  ];
}

export function readSources(): Sources {
  const files = git(".", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "*.ts").filter(existsSync);
  return new Map(files.map((file) => [file, readFileSync(file, "utf8")]));
}
