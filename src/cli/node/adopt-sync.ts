/** Keeps an adopted primary's commits waiting for the standbys that they wait for today. */
import { join } from "node:path";
import {
  formatInheritedList,
  type InheritedList,
  listToInherit,
  originalList,
} from "../../control/durability/inherited-list.js";
import { type Configured, writeIncludedSettings } from "../../postgres/config/settings.js";
import { changeSettingsFile } from "../../postgres/formats/config-file.js";
import { lastCommandLine, readPresentSettings } from "./adopt-access.js";

export const listSetting = "synchronous_standby_names";

/**
 * Returns the primary's list, or null if it has none or the operator has given it up.
 * @param chosen the settings that the adoption has been asked to make
 */
export async function findInheritedList(
  place: Configured,
  chosen: Readonly<Record<string, string>>,
): Promise<InheritedList | null> {
  const present = new Map([...(await readPresentSettings(place)), ...lastCommandLine(place.pgdata)]);
  const value = (name: string) => chosen[name] ?? present.get(name) ?? "";
  return value("pg_replica.synchronous").toLowerCase() === "async" ? null : listToInherit(value(listSetting));
}

export function describeInheritedList(list: InheritedList): string {
  const { acks } = list;
  const rules = acks === 1 ? "quorum.strict" : `quorum.strict and quorum.acks = ${acks}`;
  return `${listSetting}: commits keep waiting for ${originalList(list)} until members can take over, and the cluster gets ${rules}; if those standbys are gone, add --set ${listSetting}=`;
}

/**
 * Moves the list to postgresql.auto.conf, where the agent will replace it. The empty value in pg_replica.conf keeps the
 * original from applying again then. It is written second, so that an interruption cannot lose the list.
 */
export function writeInheritedList({ pgdata, configFile }: Configured, list: InheritedList): void {
  changeSettingsFile(join(pgdata, "postgresql.auto.conf"), { [listSetting]: formatInheritedList(list) });
  writeIncludedSettings({ [listSetting]: "" }, configFile ?? join(pgdata, "postgresql.conf"));
}
