/**
 * The agent has the postmaster's protection from the OOM killer. Hooks and tasks can grow large, so they give it up as the
 * postmaster's children do.
 */
import { writeFile } from "node:fs";

/** A prefix for a shell command. */
export function unprotectShell(): string {
  if (process.env.PG_OOM_ADJUST_FILE === undefined) return "";
  return 'echo $((PG_OOM_ADJUST_VALUE)) 2>/dev/null >"$PG_OOM_ADJUST_FILE"; ';
}

/** Ignores errors, as PostgreSQL does. */
export function unprotect(pid: number | undefined): void {
  const { PG_OOM_ADJUST_FILE: file, PG_OOM_ADJUST_VALUE: value = "0" } = process.env;
  if (pid !== undefined && file?.startsWith("/proc/self/"))
    writeFile(file.replace("self", `${pid}`), value, () => undefined);
}
