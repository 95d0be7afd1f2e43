/** Keeps an adoption from admitting clients that the server has refused so far. */
import { join } from "node:path";
import { isReserved } from "../../control/config/parameters.js";
import { describeRules, dormantRules } from "../../postgres/config/dormant-rules.js";
import { type Configured, isLocalOnly } from "../../postgres/config/settings.js";
import {
  authFilePath,
  commandLineSettings,
  parseBoolean,
  readStartSettings,
  type StartSettings,
} from "../../postgres/config/start-settings.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { CliError } from "../errors.js";

/** Settings for a repair or a bulk load, which would endanger the data if they stayed. */
const temporary = /^(fsync|full_page_writes|autovacuum|zero_damaged_pages|ignore_\w+|allow_system_table_mods)$/;

/** False also for a setting that pg_replica manages, or that says where the server is. */
function isCarried(name: string): boolean {
  if (temporary.test(name)) return false;
  return /^((hba|ident)_file|listen_addresses)$/.test(name) || !(isReserved(name) || name.startsWith("pg_replica."));
}

/** The settings on the server's last command line, which the new service will not repeat. */
export function lastCommandLine(pgdata: string): ReadonlyMap<string, string> {
  const commandLine = readFileIfThere(join(pgdata, "postmaster.opts")) ?? "";
  // Only pg_upgrade passes -b. It closes the socket to other users for as long as it runs.
  return new Map(commandLine.includes(' "-b"') ? [] : commandLineSettings(commandLine));
}

/** The part of `lastCommandLine` that an adoption writes to pg_replica.conf. */
export function carriedFromCommandLine(pgdata: string): Record<string, string> {
  const settings = new Map([...lastCommandLine(pgdata)].filter(([name]) => isCarried(name)));
  // Adoption would replace such a value with "*", although the configuration may name fewer addresses.
  if (isLocalOnly(settings.get("listen_addresses") ?? "")) settings.delete("listen_addresses");
  return Object.fromEntries(settings);
}

/** Includes those of the server's last command line. */
export async function readPresentSettings({ pgdata, configFile }: Configured): Promise<StartSettings["values"]> {
  return (await readStartSettings({ pgdata, configFile: configFile ?? join(pgdata, "postgresql.conf") })).values;
}

/**
 * @param chosen the settings that the adoption has been asked to make
 * @returns a warning that names the entries of pg_hba.conf which begin to admit clients, if there are any
 * @throws CliError if such a client would need no credentials, or is rejected today
 */
export async function checkDormantRules(
  place: Configured,
  chosen: Readonly<Record<string, string>>,
): Promise<string[]> {
  const { pgdata, configFile = join(pgdata, "postgresql.conf") } = place;
  const values = await readPresentSettings(place);
  const file = authFilePath("hba", { pgdata, configFile }, values);
  const rules = await dormantRules(file, Number(readFileIfThere(join(pgdata, "PG_VERSION"))), {
    toNetwork: chosen.listen_addresses === undefined && isLocalOnly(values.get("listen_addresses") ?? ""),
    toTls: parseBoolean(chosen.ssl ?? "") === true && parseBoolean(values.get("ssl") ?? "") !== true,
  });
  const unsafe = rules.filter(({ isUnsafe }) => isUnsafe);
  if (unsafe.length > 0) {
    throw new CliError(
      "not-adoptable",
      `once the server listens on the network or offers TLS, "${file}" would admit clients that cannot connect today: ${describeRules(unsafe)}`,
      "Remove or correct those entries. If you intend that, set listen_addresses and ssl yourself first.",
    );
  }
  return rules.length === 0 ? [] : [`warning: these entries of "${file}" begin to apply: ${describeRules(rules)}`];
}
