/** Makes the data directory of a cluster's first node. */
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
 * Runs initdb.
 * @returns what initdb said
 * @throws ToolError with initdb's words; it cleans up after itself and refuses a directory that is not empty
 */
export function initCluster(options: InitOptions): Promise<string[]> {
  const { pgdata, bindir, superuser, passwordFile, authLocal, authHost } = options;
  const args = [
    // The same order on every node, whatever its libraries are.
    ...["-D", pgdata, "--encoding=UTF8", "--locale=C.UTF-8"],
    // pg_rewind needs them or wal_log_hints, and they find damaged disks.
    "--data-checksums",
    ...[`--username=${superuser}`, `--auth-local=${authLocal}`, `--auth-host=${authHost}`],
    ...(passwordFile === undefined ? [] : [`--pwfile=${passwordFile}`]),
  ];
  return runTool({ bindir, tool: "initdb", args });
}
