/**
 * Restores the include of pg_replica.conf, and the library in shared_preload_libraries.
 *
 * The include goes first, so that the operator's values stay in force. The few without which the node could not be a member are
 * overridden by marked lines at the end. Each call brings those up to date, and drops the ones that are no longer needed.
 */
import { existsSync, readdirSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import {
  appendLines,
  changeSettingsFile,
  isAutoConf,
  quoteSetting,
  splitLines,
  toRaw,
} from "../formats/config-file.js";
import { readBytes, writeBytes } from "./files.js";
import { parameterFile, withInclude } from "./render.js";
import { includeLine, namesLibrary, withOwnLibrary } from "./settings.js";
import { parseInteger, parseList } from "./start-settings.js";
import type { ConfigLine, ConfigTree } from "./tree.js";

interface Options {
  readonly pgdata: string;
  readonly configFile: string;
  readonly isStopped?: boolean;
  readonly onRepair: (message: string) => void;
}

type Settings = ReadonlyMap<string, string>;

const overrideSuffix = "\t# needed by pg_replica";
const libraries = "shared_preload_libraries";

/** @param own the contents of pg_replica.conf @param tree postgresql.conf and postgresql.auto.conf */
export async function restoreNodeInclude(options: Options, own: Settings, tree: ConfigTree): Promise<void> {
  const { pgdata, configFile, isStopped = false, onRepair } = options;
  const isLost = !tree.lines.some(({ directive }) => directive?.name === "pg_replica.node_id");
  const isRepaired = isLost || tree.lines.some(({ text }) => isOverride(text) || text.startsWith(restoredInclude));
  if (!isRepaired && !isStopped) return;
  const before = await readBytes(configFile);
  // With only our lines, the server would start without the operator's settings.
  if (before === "") return;
  if (textOf(tree, configFile) !== before) throw new Error(`"${configFile}" was modified concurrently`);

  // The cluster configuration is left out, because a fallback can take its values away again.
  const operatorLines = tree.lines.filter(({ file, text }) => !isOverride(text) && file !== parameterFile(configFile));
  const given = (name: string) => operatorLines.findLast(({ directive }) => directive?.name === name);
  const overridden = tree.lines.flatMap(({ text, directive }) => (isOverride(text) ? (directive?.name ?? []) : []));
  // An override is added only together with the include, so the operator can delete it.
  const overrides = new Map(keptValues(own, given, pgdata).filter(([name]) => isLost || overridden.includes(name)));
  const list = given(libraries);
  const listed = list?.directive?.value ?? (isLost ? own.get(libraries) : undefined);
  // An empty list that overrides pg_replica.conf is a request to load nothing.
  if (!namesLibrary(listed ?? "") && (isRepaired || listed?.trim() !== "")) {
    const value = withOwnLibrary(listed ?? "");
    if (list === undefined || !isAutoConf(list.file)) overrides.set(libraries, value);
    else if (isStopped) {
      changeSettingsFile(list.file, { [libraries]: value });
      onRepair(`added pg_replica to ${libraries} in "${list.file}"`);
    }
  }

  const hasClusterFile = (await readBytes(parameterFile(configFile))) !== "";
  const edited = withOwnLines(before, isLost, overrides);
  const needsClusterInclude = hasClusterFile && (edited !== before || !tree.files.has(parameterFile(configFile)));
  const after = needsClusterInclude ? withInclude(edited) : edited;
  if (after === before) return;
  await writeBytes(configFile, after, before);
  onRepair(describeRepair(configFile, isLost, [...overrides.keys()]));
}

const restoredInclude = `${includeLine}\t# restored by pg_replica`;

function isOverride(line: string): boolean {
  return line.trimEnd().endsWith(overrideSuffix);
}

/** A file that is included twice appears twice in the tree, but postgresql.conf cannot be one of those. */
function textOf({ lines }: ConfigTree, file: string): string {
  return lines.flatMap((line) => (line.file === file ? [line.text] : [])).join("\n");
}

function withOwnLines(text: string, addsInclude: boolean, overrides: Settings): string {
  const wanted = [...overrides].map(([name, value]) => toRaw(`${name} = ${quoteSetting(value)}${overrideSuffix}`));
  const lines = splitLines(text);
  const present = lines.filter(isOverride).map((line) => line.trimEnd());
  // Only comments and the cluster configuration may follow the overrides.
  const isLast = lines
    .slice(lines.findIndex(isOverride))
    .every((line) => isOverride(line) || /^\s*(#|$)|^include_if_exists = 'pg_replica\.cluster\.conf'/.test(line));
  const isCurrent = present.join("\n") === wanted.join("\n") && (wanted.length === 0 || isLast);
  const rest = isCurrent ? text : appendLines(lines.filter((line) => !isOverride(line)).join(""), wanted);
  return addsInclude ? `${restoredInclude}${/\r?\n/.exec(text)?.[0] ?? "\n"}${rest}` : rest;
}

function describeRepair(configFile: string, isLost: boolean, overridden: readonly string[]): string {
  const change = isLost
    ? `restored the include of pg_replica.conf in "${configFile}"`
    : `updated pg_replica's lines in "${configFile}"`;
  const names = overridden.length === 0 ? "" : `, and set ${overridden.join(", ")} as this node needs`;
  return `${change}${names}; if the file comes from a template, add these lines to it`;
}

/** Returns the values of pg_replica.conf that must override the operator's. The node was running with them. */
function keptValues(
  own: Settings,
  given: (name: string) => ConfigLine | undefined,
  pgdata: string,
): Array<[name: string, value: string]> {
  const usesTls = /sslmode\s*=\s*'?(require|verify)|sslcert\s*=/.test(own.get("pg_replica.advertise_dsn") ?? "");
  const breaksMember = (name: string, theirs: string, ours: string): boolean => {
    switch (name) {
      case "port":
        return parseInteger(theirs) !== parseInteger(ours);
      case "listen_addresses":
        return theirs.trim() === "" || (isLoopback(theirs) && !isLoopback(ours));
      case "wal_level":
        return walLevel(theirs) < walLevel(ours);
      case "max_replication_slots":
        return parseInteger(theirs) < countSlots(pgdata);
      case "data_directory":
        return true;
      case "hba_file":
      case "ident_file":
        return !existsSync(resolve(dirname(given(name)?.file ?? ""), theirs));
      default:
        // The other nodes verify this server's certificate, and it verifies theirs.
        return usesTls && /^ssl(_(cert|key|ca|crl)_file|_crl_dir)?$/.test(name);
    }
  };
  return [...own].filter(([name, ours]) => {
    const line = given(name);
    const theirs = line?.directive?.value;
    if (line === undefined || theirs === undefined || theirs === ours || isAutoConf(line.file)) return false;
    return breaksMember(name, theirs, ours);
  });
}

function isLoopback(addresses: string): boolean {
  return parseList(addresses).every((address) => ["localhost", "127.0.0.1", "::1"].includes(address));
}

/** "archive" and "hot_standby" are old names for "replica". */
function walLevel(name: string): number {
  return { minimal: 0, logical: 2 }[name.toLowerCase()] ?? 1;
}

/** The server does not start with more slots than max_replication_slots. */
function countSlots(pgdata: string): number {
  const directory = join(pgdata, "pg_replslot");
  return existsSync(directory) ? readdirSync(directory).length : 0;
}
