/**
 * Turns the arguments of `postgres` into a configuration file. On a command line they would reach only the server, but crash
 * recovery before a rewind and the readiness checks need them too.
 */
import { existsSync } from "node:fs";
import { isAbsolute, join } from "node:path";
import { credentialsDirectory } from "../../agent/adapters/provisioning/files.js";
import { parameterFileName, withInclude } from "../../postgres/config/render.js";
import { writeIncludedSettings } from "../../postgres/config/settings.js";
import { parseBoolean, parseInteger } from "../../postgres/config/start-settings.js";
import { readConfigTree } from "../../postgres/config/tree.js";
import {
  appendLines,
  changeSettings,
  type Directive,
  editRawFile,
  quoteSetting,
} from "../../postgres/formats/config-file.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { CliError, describeError } from "../errors.js";
import { setting } from "../node/node-options.js";
import { isManagedSetting } from "../setup/node-flags.js";

/** Outside the data directory, which may be empty now and is copied to other nodes. */
const argumentsFile = `${credentialsDirectory}/arguments.conf`;
/** `writeNodeConfiguration` keeps a file with such a name after pg_replica.conf, which it must override. */
const includedName = "pg_replica.arguments.conf";

const shortOptions: Readonly<Record<string, string>> = {
  B: "shared_buffers",
  D: "data_directory",
  h: "listen_addresses",
  k: "unix_socket_directories",
  N: "max_connections",
  p: "port",
  S: "work_mem",
};

const hints: Readonly<Record<string, string>> = {
  port: "Set PGPORT.",
  data_directory: "Set PGDATA.",
  hba_file: 'pg_replica adds the rules for its nodes to that file. Use "pg_replica config allow" or an init script.',
};

/** @param port the server's, which may be repeated @returns the text of the file @throws CliError */
export async function formatArguments(args: readonly string[], port: number): Promise<string> {
  const { config_file: configFile, ...settings } = parseArguments(args);
  if (configFile !== undefined && !(isAbsolute(configFile) && existsSync(configFile))) {
    throw new CliError("bad-usage", `configuration file "${configFile}" does not exist`, "Give its absolute path.");
  }
  for (const [name, value] of Object.entries(settings)) refuseManaged("a server argument", { name, value }, port);
  const { lines } = await readConfigTree(configFile === undefined ? [] : [configFile]);
  for (const { file, number, directive } of lines) {
    if (directive !== null) refuseManaged(`line ${number} of "${file}"`, directive, port);
  }
  const head = "# Written from the container's arguments at each start.\n";
  return changeSettings(configFile === undefined ? head : `${head}include ${quoteSetting(configFile)}\n`, settings);
}

function refuseManaged(place: string, { name, value }: Pick<Directive, "name" | "value">, port: number): void {
  if (name !== "hba_file" && !isManagedSetting(name)) return;
  if ((name === "ssl" && parseBoolean(value)) || (name === "port" && parseInteger(value) === port)) return;
  const hint = hints[name] ?? "See docs/reference/containers.md.";
  throw new CliError("bad-usage", `${place} cannot set "${name}", which pg_replica manages`, hint);
}

function parseArguments(args: readonly string[]): Record<string, string> {
  let settings: Record<string, string> = {};
  for (const rest = [...args]; rest.length > 0;) {
    const argument = rest.shift() ?? "";
    const [, option = "", attached = ""] = /^-(.)(.*)$/s.exec(argument) ?? [];
    const name = shortOptions[option];
    if (name === undefined && option !== "c" && option !== "-") {
      throw new CliError("bad-usage", `server argument "${argument}" is not supported`, "Use -c name=value.");
    }
    const value = attached || (rest.shift() ?? "");
    try {
      // The value is literal, including any quotes and trailing spaces.
      const assignment = name === undefined ? value : `${name}=${value}`;
      settings = setting(
        assignment.replace(/(?<==).*/s, (text) => quoteSetting(text)),
        settings,
      );
    } catch (error) {
      throw new CliError("bad-usage", `invalid server argument after "-${option}": ${describeError(error)}`);
    }
  }
  return settings;
}

export function writeArguments(text: string): void {
  editRawFile(argumentsFile, () => Buffer.from(text).toString("latin1"));
}

/** Call for each new node, because its data may come from a machine. */
export function includeArguments(pgdata: string): void {
  const configFile = join(pgdata, "postgresql.conf");
  const include = `include_if_exists = '${includedName}'`;
  replaceFileDurably(join(pgdata, includedName), `include_if_exists = '${argumentsFile}'\n`);
  writeIncludedSettings({}, configFile);
  editRawFile(configFile, (text) => {
    if (text?.includes(include)) return text;
    const extended = appendLines(text ?? "", [include]);
    // The cluster configuration, which may have the archive_command, must override the arguments from the first start on.
    return extended.includes(parameterFileName) ? withInclude(extended) : extended;
  });
}
