/**
 * Before PostgreSQL 18, indexes such as pg_trgm's depend on whether the CPU's `char` is signed, so a copy on another
 * architecture can miss rows. The architecture is therefore compared like the version of a collation library.
 */

/** Its key among the collation versions. */
export const architectureKey = "architecture";

/** From this version on, an index is read in the same way on every architecture. */
export const firstPortableMajor = 18;

/** Selects the server's machine, or null if no index depends on it. */
export const machineSql = `CASE WHEN current_setting('server_version_num')::int < ${firstPortableMajor * 10_000} THEN substring(version() from ' on (\\w+)-') END`;

/** @param machine as in `uname -m`. A system can run the 32-bit programs of its family, so those count as the same. */
export function architectureOf(machine: string): string {
  if (/^(x86_64|amd64|i\d86)$/.test(machine)) return "x86";
  return /^(aarch64|arm)/.test(machine) ? "ARM" : machine.replace(/^powerpc/, "ppc");
}
