/** Checks before a clone that this machine has the primary's locales. Without one, a database refuses every connection. */
import { spawnSync } from "node:child_process";
import { withConnection } from "../../postgres/client/connection.js";
import { CliError } from "../errors.js";

const localesSql = `
SELECT datcollate::text AS name FROM pg_catalog.pg_database
UNION SELECT datctype::text FROM pg_catalog.pg_database
UNION SELECT reset_val FROM pg_catalog.pg_settings WHERE name IN ('lc_messages', 'lc_monetary', 'lc_numeric', 'lc_time')`;

/** A primary that cannot be asked is left for the clone to report. @throws CliError */
export async function requireLocales(primaryDsn: string): Promise<void> {
  const options = { application_name: "pg_replica setup", query_timeout: 10_000 };
  const rows = await withConnection(primaryDsn, options, (client) => client.query<{ name: string }>(localesSql)).then(
    (result) => result.rows,
    () => [],
  );
  const missing = rows.flatMap(({ name }) => (name === "" || hasLocale(name) ? [] : [`"${name}"`]));
  if (missing.length === 0) return;
  throw new CliError(
    "no-locale",
    `the cluster's database needs locale ${missing.join(" and ")}, which this machine lacks`,
    'Install it and try again. On Debian, run "dpkg-reconfigure locales" or install locales-all.',
  );
}

/** The program accepts every spelling that the C library does. If it is missing, nothing is known. */
function hasLocale(name: string): boolean {
  const { stderr } = spawnSync("locale", [], { encoding: "utf8", env: { PATH: process.env.PATH, LC_ALL: name } });
  return !/Cannot set LC_ALL/.test(stderr ?? "");
}
