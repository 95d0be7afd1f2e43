/** The restore_command of a private recovery. */

import { existsSync, mkdirSync, statfsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { timelineName } from "../../../postgres/formats/wal-chain.js";
import { removeTreeSync } from "../../../storage/deletion.js";
import { removeFileSync } from "../../../storage/durable-file.js";
import { availableBytes } from "../../../storage/free-space.js";
import { optionsOf, type Repository } from "../adapters/config-file.js";
import { prefetchOptions } from "../state/transfers.js";
import { commonArguments, programDirectory } from "./pgbackrest.js";

/** In the copy, so that a fetched segment is on the same file system as pg_wal. */
export const workDirectory = "pg_replica.recovery";
/** The script logs this and the name of each segment that recovery asks for. */
export const fetchingPrefix = "fetching segment ";
/** It logs this and the name of a segment that it has left in the work directory, because it creates a tablespace. */
export const heldPrefix = "holding segment ";
/** It logs this if it ends the server because the WAL has changed the recorded settings. */
export const changedSettingsLine = "the settings have changed";

const quote = (word: string) => `'${word.replaceAll("'", "'\\''")}'`;

/**
 * A record that begins in one segment and ends in the next is in the dump of neither. This keeps the previous segment, under
 * the same timeline, and reads the pages around the boundary. A record that has been redirected has no location. pg_waldump
 * would wait 5 s for a missing segment.
 */
const refuseSplitRecord = (waldump: string) => `place=\${1#????????}
ln -f "$file" "$work/recent/00000001$place" || exit 255
size=$(wc -c <"$file")
start=$(((0x\${place%????????} << 32) + 0x\${place#????????} * size))
lsn() { printf %X/%X $(($1 >> 32)) $(($1 & 0xFFFFFFFF)); }
previous=$(printf 00000001%08X%08X $(((start - 1) >> 32)) $((((start - 1) & 0xFFFFFFFF) / size)))
if [ -e "$work/recent/$previous" ]; then
  case $(${waldump} -p "$work/recent" -s "$(lsn $((start - 8192)))" -e "$(lsn $((start + 4096)))" 2>/dev/null) in
    *'desc: CREATE '*' "/'*)
      echo "ERROR: cannot safely replay the CREATE TABLESPACE at $(lsn $start); choose an earlier target, or a later backup" >&2
      exit 255 ;;
  esac
fi
for kept in "$work"/recent/*; do [ "$kept" = "$work/recent/00000001$place" ] || rm "$kept"; done`;

/**
 * The server asks for the next timeline's history when replay has ended, before it writes anything of its own. This is the last
 * moment to restart it with the target's settings. It would otherwise write the backup's, such as a lower wal_level, to the WAL.
 */
const requireSameSettings = (
  controldata: string,
  timeline: number,
) => `settings() { LC_ALL=C ${controldata} -D . | grep ' setting:'; }
[ -e "$work/settings" ] || settings >"$work/settings" || exit 255
if [ "$1" = ${timelineName(timeline + 1)}.history ] && [ "$(settings)" != "$(cat "$work/settings")" ]; then
  echo "${changedSettingsLine}" >&2; exit 255
fi`;

/**
 * Writes the script, and returns the command. PostgreSQL takes any exit status up to 125 for the end of the archive, so a
 * repository that fails would otherwise end recovery early, with no error. It asks for a missing segment again on each
 * earlier timeline, where the same position holds WAL that a failover or restore has discarded.
 *
 * Segments are fetched ahead. One that recovery reads again is fetched alone, because pgBackRest would first finish its
 * present batch, and then begin another. Recovery reads ahead of what it replays, so that need not be the last segment.
 * The file "fetched" therefore lists the last 16.
 *
 * Each timeline has a lock and a spool of its own. Before pgBackRest 2.59, a process that fetches ahead on the old timeline can
 * take the lock from the one that was started for the new timeline, and the request then waits for a segment that nobody fetches.
 * Whatever was fetched for another timeline is deleted.
 * @param timeline the one that recovery follows
 * @param segments the most that recovery can need
 */
export function installFetchScript(
  repository: Repository,
  directory: string,
  bindir: string,
  timeline: number,
  segments: number,
): string {
  const work = join(directory, workDirectory);
  const options = [...commonArguments(repository), `--pg1-path=${directory}`];
  const freeBytes = availableBytes(statfsSync(directory));
  const ahead = prefetchOptions(optionsOf(repository), freeBytes, segments).map(quote).join(" ");
  const program = [join(programDirectory(), "pgbackrest"), ...options].map(quote).join(" ");
  const waldump = `${quote(join(bindir, "pg_waldump"))} -r Tablespace`;
  const script = `work=${quote(work)}
file=$work/$1
${requireSameSettings(quote(join(bindir, "pg_controldata")), timeline)}
case $1 in *.history) ;; *) echo "${fetchingPrefix}$1" >&2 ;; esac
missing=$work/missing.\${1#????????}
case $1 in *.history) ;; *) if [ -e "$missing" ] && { [ -e "$work/ended" ] || [ "$(cat "$missing")" != "$1" ]; }; then exit 1; fi ;; esac
if [ -e "$file.redirected" ]; then cp "$file.redirected" "$file" || exit 255; else
  spool=$work/timeline.\${1%"\${1#????????}"}
  get() { ${program} --lock-path="$spool" --log-level-console=off --log-level-stderr=error "$@"; }
  fetched=; [ ! -e "$work/fetched" ] || read -r fetched <"$work/fetched"
  if [ -e "$missing" ] || [ "\${fetched#*"\${1#????????}"}" != "$fetched" ]; then get --no-archive-async archive-get "$1" "$file"
  else get --spool-path="$spool" ${ahead} archive-get "$1" "$file"; fi
  case $? in 0) ;; 1) echo "$1" >"$missing" || exit 255; exit 1 ;; *) exit 255 ;; esac
  rm -f "$missing"
  case $1 in *.history) mv "$file" "$2" || exit 255; exit ;; esac
  for other in "$work"/timeline.*; do [ "$other" = "$spool" ] || rm -f "$other"/archive/*/in/*; done
  printf '%.272s\\n' "\${1#????????} $fetched" >"$work/fetched" || exit 255
  records=$(${waldump} "$file" 2>/dev/null)
  if [ $? -gt 1 ]; then echo "ERROR: could not run pg_waldump" >&2; exit 255; fi
  case $records in *'desc: CREATE '*) echo "${heldPrefix}$1" >&2; exit 255 ;; esac
fi
${refuseSplitRecord(waldump)}
mv "$file" "$2" || exit 255
`;
  removeTreeSync(work, "own");
  mkdirSync(join(work, "recent"), { recursive: true, mode: 0o700 });
  writeFileSync(join(work, "fetch"), script);
  return `/bin/sh ${workDirectory}/fetch %f "%p"`;
}

/** Call this before each start. The script then notes the settings that the server begins with. */
export function forgetSettings(directory: string): void {
  removeFileSync(join(directory, workDirectory, "settings"));
}

/** True if the archive lacked this segment when the script looked for it. */
export function wasMissing(directory: string, segment: string): boolean {
  return existsSync(join(directory, workDirectory, `missing.${segment.slice(8)}`));
}

/** From now on, a segment that the script has once found missing stays missing. */
export function ignoreLaterWal(directory: string): void {
  writeFileSync(join(directory, workDirectory, "ended"), "");
}
