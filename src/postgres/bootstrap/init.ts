/** Creates the data directory of a cluster's first node. */
import { runTool } from "../server/tools.js";

export interface InitOptions {
  /** Empty or missing. */
  readonly pgdata: string;
  readonly bindir: string;
  readonly superuser: string;
  /** File that holds the superuser's password. */
  readonly passwordFile?: string | undefined;
  /** Authentication methods for pg_hba.conf, as initdb takes them. */
  readonly authLocal: string;
  readonly authHost: string;
}

/**
 * Runs initdb, which refuses a non-empty directory and cleans up after a failure.
 * @returns initdb's output
 * @throws ToolError with initdb's message
 */
export function initCluster(options: InitOptions): Promise<string[]> {
  const { pgdata, bindir, superuser, passwordFile, authLocal, authHost } = options;
  const args = [
    // This collation sorts identically on every node, regardless of library versions.
    ...["-D", pgdata, "--encoding=UTF8", "--locale=C.UTF-8"],
    // pg_rewind needs checksums or wal_log_hints, and checksums also detect disk corruption.
    "--data-checksums",
    ...[`--username=${superuser}`, `--auth-local=${authLocal}`, `--auth-host=${authHost}`],
    ...(passwordFile === undefined ? [] : [`--pwfile=${passwordFile}`]),
  ];
  return runTool({ bindir, tool: "initdb", args });
}
