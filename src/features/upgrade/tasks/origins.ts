/** Up to PostgreSQL 17, max_replication_slots also limits the replication origins, of which each subscription has one. */

import { writeIncludedSettings } from "../../../postgres/config/settings.js";
import { type ConfigPaths, parseInteger, readStartSettings } from "../../../postgres/config/start-settings.js";
import { countOrigins } from "../../../postgres/formats/origins.js";
import { dataMajor } from "../../../postgres/formats/versions.js";

const setting = "max_active_replication_origins";
const [settingSince, defaultLimit] = [18, 10];

/** Returns the settings that give a server of this version the limit that `values` meant before. */
export function originSettings(major: number, values: ReadonlyMap<string, string>): Record<string, string> {
  const limit = parseInteger(values.get(setting) ?? values.get("max_replication_slots") ?? "");
  return major >= settingSince && limit > defaultLimit ? { [setting]: String(limit) } : {};
}

/**
 * A server does not start with more origins than its limit, and the version before an upgrade rejects the new setting.
 * @returns the settings that were added
 */
export async function keepOriginLimit(paths: ConfigPaths): Promise<string[]> {
  if (countOrigins(paths.pgdata) <= defaultLimit) return [];
  const { values } = await readStartSettings(paths);
  const settings = values.has(setting) ? {} : originSettings(dataMajor(paths.pgdata) ?? 0, values);
  if (setting in settings) writeIncludedSettings(settings, paths.configFile);
  return Object.entries(settings).map((entry) => entry.join(" = "));
}
