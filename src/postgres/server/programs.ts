/** Examines the programs that a package update has installed. */
import { stat } from "node:fs/promises";
import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import { runProgram } from "../os/system.js";

/** Null if the file is missing. A package keeps the modification times of its build, so this is the inode's change time. */
export function changedAtMs(path: string): Promise<number | null> {
  return stat(path).then(
    ({ ctimeMs }) => ctimeMs,
    () => null,
  );
}

/** Returns why the installed server cannot be run, or null. */
export async function whyNotRunnable(bindir: string): Promise<string | null> {
  const program = join(bindir, "postgres");
  return runProgram(program, ["--version"]).then(
    ({ ok, stderr }) => (ok ? null : `could not run "${program}": ${stderr.trim().split("\n")[0] || "it failed"}`),
    describeError,
  );
}
