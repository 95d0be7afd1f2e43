/** Facts about the installed or the running PgBouncer. */
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { readFileIfThere } from "../../../../storage/durable-file.js";
import { poolerPaths } from "../directory/files.js";
import { isAtLeast } from "../directory/sessions.js";
import { findProgram } from "./programs.js";

/** The PgBouncer that our Debian packages include (packaging/register.sh). */
export const packagedPgbouncer = "/usr/libexec/pg_replica/pgbouncer";

/** Prefers the packages' PgBouncer, because nothing keeps apt from removing the system's one. */
export function findPgbouncer(packaged = packagedPgbouncer): string {
  return existsSync(packaged) ? packaged : findProgram("pgbouncer");
}

/** Such as "1.18.0". Null if the program is not installed. */
export function pgbouncerVersion(program: string): string | null {
  const { stdout } = spawnSync(program, ["--version"], { encoding: "utf8", timeout: 5000 });
  return /^PgBouncer (\S+)/.exec(stdout ?? "")?.[1] ?? null;
}

/** A distribution can fix that fault without changing the version, so it is no reason to refuse a PgBouncer. */
export function vulnerabilityNotice(version: string | null, poolMode = "transaction"): string[] {
  if (version === null || poolMode === "session" || isAtLeast(version, "1.26.2")) return [];
  return [
    `PgBouncer ${version} lets a client of the pooled address act as another pooled role, unless its package fixes CVE-2026-145683.`,
    'If those roles do not trust one another, install 1.26.2 or later, or add "--pool-mode session".',
  ];
}

/** Returns 0 if it is not running. After a crash, the saved process ID may belong to another program. */
export function pgbouncerPid(directory: string): number {
  const pid = Number(readFileIfThere(poolerPaths(directory).pid));
  return readFileIfThere(`/proc/${pid}/comm`) === "pgbouncer\n" ? pid : 0;
}
