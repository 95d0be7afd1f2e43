/** Turns a node's configuration files into those of an ordinary server. Every step can be repeated. */
import { existsSync, lstatSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { isSensitive } from "../../control/config/secrets.js";
import { originalList, parseInheritedList } from "../../control/durability/inherited-list.js";
import { parseConninfo, withParameters } from "../../postgres/client/conninfo.js";
import { memoryFileName } from "../../postgres/config/memory-sizing.js";
import { hbaCopyName } from "../../postgres/config/own-lines.js";
import { parameterFileName, withoutMarkers } from "../../postgres/config/render.js";
import { formatLibraries, namesLibrary } from "../../postgres/config/settings.js";
import {
  authFileKinds,
  authFilePath,
  type ConfigPaths,
  contentLines,
  parseList,
  readStartSettings,
} from "../../postgres/config/start-settings.js";
import { isInclude, readConfigTree } from "../../postgres/config/tree.js";
import {
  appendLines,
  changeSettings,
  changeSettingsFile,
  directiveOfLine,
  editRawFile,
  parseSettings,
  quoteSetting,
  readRawFile,
  splitLines,
  toRaw,
} from "../../postgres/formats/config-file.js";
import { slotPrefix } from "../../postgres/replication/slots.js";
import { readFileIfThere, removeFileDurably, removeFileSync, replaceFileDurably } from "../../storage/durable-file.js";
import type { Departure } from "./departure.js";

const ownIncludes = ["pg_replica.conf", parameterFileName, memoryFileName];
const otherOwnFiles = [hbaCopyName, "pgsql_tmp.pg_replica.state", "pg_replica.cluster.state"];

const autoFile = (pgdata: string) => join(pgdata, "postgresql.auto.conf");
const readAuto = (pgdata: string) => parseSettings(readFileIfThere(autoFile(pgdata)) ?? "");

type Setting = readonly [name: string, value: string];

const settingLine = ([name, value]: Setting) => toRaw(`${name} = ${quoteSetting(value)}`);

/** Such a setting stays out of postgresql.conf, which Debian's tools need to be readable by every user. */
const isPrivate = ([name, value]: Setting) => value !== "" && isSensitive(name, value);

function keepPrivately(pgdata: string, settings: readonly Setting[]): void {
  const auto = readAuto(pgdata);
  changeSettingsFile(autoFile(pgdata), Object.fromEntries(settings.filter(([name]) => !auto.has(name))));
}

/** Takes back what the agent has set with ALTER SYSTEM, and points a standby at its primary. */
export function resetReplication(pgdata: string, nodeId: string, { role, upstream }: Departure): void {
  const auto = readAuto(pgdata);
  const edits: Record<string, string | null> = {};
  for (const [name, value] of auto) {
    if (plainValue(name, value) !== value)
      edits[name] = name === "shared_preload_libraries" ? plainValue(name, value) : null;
  }
  // Synchronizing slots needs a slot on the primary.
  if (auto.has("sync_replication_slots")) edits.sync_replication_slots = null;
  const present = auto.get("primary_conninfo") ?? "";
  const isMemberName = parseConninfo(present).get("application_name")?.startsWith(slotPrefix) === true;
  const kept = isMemberName ? withParameters(present, { application_name: nodeId }) : present;
  edits.primary_conninfo = role === "standby" ? (upstream ?? kept) || null : null;
  // Only the leader of a standby cluster has a slot that outlasts pg_replica.
  if (role !== "standby" || upstream !== null) edits.primary_slot_name = null;
  changeSettingsFile(autoFile(pgdata), edits);
}

/** Returns what a setting becomes without pg_replica, or null if it ceases to exist. */
function plainValue(name: string, value: string): string | null {
  if (name.startsWith("pg_replica.")) return null;
  if (name === "shared_preload_libraries" && namesLibrary(value))
    return formatLibraries(parseList(value).filter((library) => !namesLibrary(formatLibraries([library]))));
  const inherited = name === "synchronous_standby_names" ? parseInheritedList(value) : null;
  if (inherited !== null) return originalList(inherited);
  // Commits would wait forever for the members' names, and a standby would never get its slot.
  const namesMembers = /^(synchronous_standby_names|synchronized_standby_slots|primary_slot_name)$/.test(name);
  return namesMembers && /\bpg_replica_\d/.test(value) ? "" : value;
}

/** Moves the settings of pg_replica's files to the end of postgresql.conf. Each keeps the value that it has now. */
export async function foldOwnFiles({ pgdata, configFile }: ConfigPaths): Promise<void> {
  const directory = dirname(configFile);
  const ownFiles = ownIncludes.map((name) => join(directory, name));
  const isOwnLine = (line: string) => {
    const { name = "", value = "" } = directiveOfLine(line.trimEnd()) ?? {};
    return isInclude(name) ? ownFiles.includes(resolve(directory, value)) : plainValue(name, value) !== value;
  };
  const remaining = await valuesOf(configFile, ownFiles, (file, line) => file === configFile && isOwnLine(line));
  const moved = [...(await valuesOf(configFile))].flatMap(([name, present]): Setting[] => {
    const value = plainValue(name, present);
    return value === null || value === remaining.get(name) ? [] : [[name, value]];
  });
  keepPrivately(pgdata, moved.filter(isPrivate));
  const lines = moved.filter((setting) => !isPrivate(setting)).map(settingLine);
  editRawFile(configFile, (text) =>
    appendLines(
      splitLines(text ?? "")
        .filter((line) => !isOwnLine(line))
        .join(""),
      lines.length === 0
        ? []
        : ["", "# These settings were in pg_replica's files. They override those above.", ...lines],
    ),
  );
  for (const name of [...ownIncludes, ...otherOwnFiles]) removeFileDurably(join(directory, name));
  const { values } = await readStartSettings({ pgdata, configFile });
  for (const kind of authFileKinds) {
    const file = authFilePath(kind, { pgdata, configFile }, values);
    if (existsSync(file)) editRawFile(file, (text) => withoutMarkers(text ?? ""));
  }
}

async function valuesOf(
  configFile: string,
  omittedFiles: readonly string[] = [],
  isOmitted = (_file: string, _line: string) => false,
): Promise<Map<string, string>> {
  const { lines } = await readConfigTree([configFile], { paths: new Set(omittedFiles) });
  return new Map(
    lines.flatMap(({ file, text, directive }) =>
      directive === null || isInclude(directive.name) || isOmitted(file, text)
        ? []
        : [[directive.name, directive.value]],
    ),
  );
}

/** Moves postgresql.conf and the access rules into another directory, as pg_createcluster does with an existing database. */
export async function moveConfiguration({ pgdata, configFile }: ConfigPaths, target: string): Promise<void> {
  const { values } = await readStartSettings({ pgdata, configFile });
  const paths: Record<string, string> = { data_directory: pgdata };
  const obsolete = [configFile];
  const auto = readAuto(pgdata);
  for (const kind of authFileKinds) {
    const name = `${kind}_file`;
    const file = authFilePath(kind, { pgdata, configFile }, values);
    const moved = join(dirname(target), `pg_${kind}.conf`);
    const text = readRawFile(file) ?? "";
    // A file that names others must stay beside them. A file in the place of Debian's link is the operator's.
    const refersToFiles = contentLines(text).some(({ line }) => /^\s*include|(^|[\s,])@/.test(line));
    const isTaken = lstatSync(moved, { throwIfNoEntry: false })?.isFile() === true && readRawFile(moved) !== text;
    const stays = dirname(file) !== dirname(configFile) || auto.has(name) || refersToFiles || isTaken;
    paths[name] = stays ? file : moved;
    if (stays) continue;
    removeFileSync(moved);
    replaceFileDurably(moved, Buffer.from(text, "latin1"), 0o640);
    obsolete.push(file);
  }
  const lines = splitLines(readRawFile(configFile) ?? "").map((line) => {
    const { name = "", value = "" } = directiveOfLine(line.trimEnd()) ?? {};
    return isInclude(name) ? toRaw(`${name} = ${quoteSetting(resolve(dirname(configFile), value))}\n`) : line;
  });
  const secrets = [...parseSettings(lines.join(""))].filter(isPrivate).map(([name]) => name);
  keepPrivately(
    pgdata,
    secrets.map((name) => [name, values.get(name) ?? ""]),
  );
  const dropped = Object.fromEntries([...secrets, ...Object.keys(paths)].map((name) => [name, null]));
  const text = appendLines(changeSettings(lines.join(""), dropped), Object.entries(paths).map(settingLine));
  replaceFileDurably(target, Buffer.from(text, "latin1"), 0o644);
  for (const file of obsolete) removeFileDurably(file);
}
