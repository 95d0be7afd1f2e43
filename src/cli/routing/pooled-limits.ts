/** The notice that accompanies every pooled address. */

/**
 * @param version such as "1.18.0", or the output of `pgbouncer --version`; null if it is not known
 * @param primary the primary address, or how to get it
 */
export function pooledLimits(version: string | null, primary: string): [string, string] {
  return [
    `The pooled address does not support SET, LISTEN, session advisory locks or temporary tables${preparedLimit(version)}.`,
    `For those, and for migrations, pg_dump and pg_restore, use the primary address: ${primary}`,
  ];
}

function preparedLimit(version: string | null): string {
  const [known, major, minor] = /(\d+)\.(\d+)/.exec(version ?? "") ?? [];
  if (known === undefined) return ", nor prepared statements before PgBouncer 1.21";
  return Number(major) > 1 || Number(minor) >= 21 ? "" : `, nor prepared statements with PgBouncer ${known}`;
}
