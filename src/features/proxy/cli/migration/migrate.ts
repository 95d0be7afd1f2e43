/**
 * Converts what earlier releases stored for a proxy. Each step replaces one file atomically, and does nothing if that file is
 * current, so the next run finishes an interrupted one.
 */

import { existsSync, readdirSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { lastingProgram } from "../../../../cli/run.js";
import { unitDirectory } from "../../../../cli/setup/debian-habits.js";
import { runSystemCommand } from "../../../../cli/setup/host.js";
import { hasSystemd } from "../../../../cli/setup/runner.js";
import { readFileIfThere, replaceFileDurably } from "../../../../storage/durable-file.js";
import { poolerPaths, versionIni } from "../directory/files.js";
import { anyClient, poolerHba } from "../directory/hba.js";
import { findPgbouncer, packagedPgbouncer } from "../processes/pgbouncer.js";
import { unitProgram } from "../processes/services.js";

/** Up to 0.9.0, these commands belonged to `pg_replica pgbouncer`. The second group is the program's file. */
const formerCommand = /^(Exec\w+=(?:.* )?"?([^\s"]+)"?) "?pgbouncer"?(?= "?(?:follow|check-machine)\b)/gm;

/** The second group is the program of PgBouncer's unit. */
const poolerCommand = /^(ExecStart="?)([^\s"]+\/pgbouncer)(?="? )/m;

/** Runs as the directory's user. */
export function migrateDirectory(directory: string): void {
  const { config, version } = poolerPaths(directory);
  const ini = readFileIfThere(config);
  // Releases before 0.5.0 had no version.ini. PgBouncer does not start if an included file is missing.
  if (ini !== null && !ini.includes("/version.ini\n")) {
    replaceFileDurably(version, versionIni());
    replaceFileDurably(config, ini.replace(/^(?=%include .*\/local\.ini$)/m, `%include ${version}\n`));
  }
  applyAccessRules(directory);
  migrateUnits(directory, () => true);
}

/**
 * Up to 0.9.0, a standalone PgBouncer ignored the access rules by default. It admits the same clients until the rules arrive,
 * because the controller can reload it before then.
 */
function applyAccessRules(directory: string): void {
  const { config, hba } = poolerPaths(directory);
  const ini = readFileIfThere(config) ?? "";
  const withRules = ini.replace(/^auth_type = scram-sha-256$/m, () => `auth_type = hba\nauth_hba_file = ${hba}`);
  if (withRules === ini) return;
  replaceFileDurably(hba, poolerHba([anyClient("all")]));
  replaceFileDurably(config, withRules);
}

/** The hidden command `proxy migrate`. A machine may have several installations, so only the units that run this one change. */
export function migrateInstalledUnits(): void {
  const own = lastingProgram();
  const isOwn = (file: string) => dirname(file) === dirname(own.at(-1) ?? "") || unitProgram(own, file)[0] === file;
  const hasUnits = existsSync(unitDirectory) && migrateUnits(unitDirectory, isOwn);
  if (hasUnits && hasSystemd()) runSystemCommand("systemctl", "daemon-reload");
}

/**
 * Returns false if the directory has no unit of a proxy. The units change to our packages' PgBouncer, and back to the
 * system's if no package has one any more.
 */
export function migrateUnits(
  directory: string,
  isOwnProgram: (file: string) => boolean,
  packaged = packagedPgbouncer,
): boolean {
  const units = readdirSync(directory)
    .filter((name) => /^pg_replica-(pgbouncer|haproxy)-.*\.service$/.test(name))
    .map((name) => join(directory, name))
    // A masked unit is a link to /dev/null.
    .filter((unit) => statSync(unit, { throwIfNoEntry: false })?.isFile());
  for (const unit of units) {
    const before = readFileIfThere(unit) ?? "";
    const after = before
      .replace(formerCommand, (all, start, file) => (isOwnProgram(file) ? `${start} proxy` : all))
      .replace(
        poolerCommand,
        (_, start, program) =>
          start + (program === packaged || existsSync(packaged) ? findPgbouncer(packaged) : program),
      );
    if (after !== before) replaceFileDurably(unit, after, 0o644);
  }
  return units.length > 0;
}
