/** The restore_command of a private recovery. */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Repository } from "./config-file.js";
import { commonArguments, programDirectory } from "./pgbackrest.js";

/** In the copy, so that a fetched segment is on the same file system as pg_wal. */
export const workDirectory = "pg_replica.recovery";
/** The script logs this and the name of each segment that recovery asks for. */
export const fetchingPrefix = "fetching segment ";
/** It logs this and the name of a segment that it has left in the work directory, because it creates a tablespace. */
export const heldPrefix = "holding segment ";

const quote = (word: string) => `'${word.replaceAll("'", "'\\''")}'`;

/**
 * Writes the script, and returns the command. PostgreSQL takes any exit status up to 125 for the end of the archive, so a
 * repository that fails would otherwise end recovery early, with no error.
 */
export function installFetchScript(repository: Repository, directory: string, bindir: string): string {
  const options = [...commonArguments(repository), `--pg1-path=${directory}`, "--no-archive-async"];
  const program = [join(programDirectory(), "pgbackrest"), ...options].map(quote).join(" ");
  const script = `file=${quote(join(directory, workDirectory))}/$1
case $1 in *.history) ;; *) echo "${fetchingPrefix}$1" >&2 ;; esac
if [ -e "$file.redirected" ]; then cp "$file.redirected" "$2" || exit 255; exit; fi
${program} --log-level-console=off --log-level-stderr=error archive-get "$1" "$file"
case $? in 0) ;; 1) exit 1 ;; *) exit 255 ;; esac
case $1 in *.history) ;; *)
  records=$(${quote(join(bindir, "pg_waldump"))} -r Tablespace "$file" 2>/dev/null)
  if [ $? -gt 1 ]; then echo "ERROR: could not run pg_waldump" >&2; exit 255; fi
  case $records in *'desc: CREATE '*) echo "${heldPrefix}$1" >&2; exit 255 ;; esac
esac
mv "$file" "$2" || exit 255
`;
  rmSync(join(directory, workDirectory), { recursive: true, force: true });
  mkdirSync(join(directory, workDirectory), { mode: 0o700 });
  writeFileSync(join(directory, workDirectory, "fetch"), script);
  return `/bin/sh ${workDirectory}/fetch %f "%p"`;
}
