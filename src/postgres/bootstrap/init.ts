/** Creates the data directory of a cluster's first node. */
import { runTool } from "../server/tools.js";

export interface InitOptions {
  /** Empty or missing. */
  readonly pgdata: string;
  readonly bindir: string;
  /** PostgreSQL's major version. */
  readonly major: number;
  readonly superuser: string;
  /** File that holds the superuser's password. */
  readonly passwordFile?: string | undefined;
  /** More arguments for initdb, which override `databaseDefaults`. */
  readonly args: readonly string[];
}

/** This collation sorts identically on every node, regardless of library versions. */
export const databaseDefaults = { encoding: "UTF8", locale: "C.UTF-8" } as const;

/** Before this version, initdb makes no checksums by default and has no option to say so. */
const firstWithChecksums = 18;
const noChecksums = "--no-data-checksums";

/**
 * Runs initdb, which refuses a non-empty directory and cleans up after a failure.
 * @returns initdb's output
 * @throws ToolError with initdb's message
 */
export function initCluster(options: InitOptions): Promise<string[]> {
  const { pgdata, bindir, major, superuser, passwordFile } = options;
  const args = [
    ...[`--encoding=${databaseDefaults.encoding}`, `--locale=${databaseDefaults.locale}`],
    // pg_rewind needs checksums or wal_log_hints, and checksums also detect disk corruption.
    ...(options.args.includes(noChecksums) ? [] : ["--data-checksums"]),
    ...options.args.filter((argument) => argument !== noChecksums || major >= firstWithChecksums),
    ...["-D", pgdata, `--username=${superuser}`],
    ...(passwordFile === undefined ? [] : [`--pwfile=${passwordFile}`]),
  ];
  return runTool({ bindir, tool: "initdb", args });
}
