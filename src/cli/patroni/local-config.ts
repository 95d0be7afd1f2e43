/** Reads a node's own configuration as Patroni does: from a file or a directory of files, and then from the environment. */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { isMapping } from "../../control/config/input.js";
import { readBytesSync } from "../../storage/limited-read.js";
import { Entry, parseYaml } from "./source.js";

type Environment = Readonly<Record<string, string>>;

export function readLocalConfig(file: string, environment: Environment): Entry {
  const inline = environment.PATRONI_CONFIGURATION;
  const parts =
    file === "" && inline !== undefined
      ? [parseYaml("PATRONI_CONFIGURATION", Buffer.from(inline))]
      : [...readFiles(file), ...fromEnvironment(environment)];
  const { bootstrap: _, ...config } = parts.reduce(merge, {}) as Record<string, unknown>;
  return new Entry(file || "Patroni's environment", config);
}

function readFiles(path: string): unknown[] {
  if (path === "") return [];
  const isDirectory = statSync(path, { throwIfNoEntry: false })?.isDirectory();
  const names = isDirectory ? readdirSync(path).filter((name) => /\.ya?ml$/.test(name)) : [""];
  return names.sort().map((name) => parseYaml(join(path, name), readBytesSync(join(path, name))));
}

function merge(base: unknown, patch: unknown): unknown {
  if (!isMapping(base) || !isMapping(patch)) return patch;
  return { ...base, ...Object.fromEntries(Object.entries(patch).map(([key, item]) => [key, merge(base[key], item)])) };
}

/** How the name of a variable, in lower case and without "PATRONI_", maps to a key. The first match applies. */
const variables: ReadonlyArray<readonly [name: RegExp, path: string]> = [
  [/^(name|scope)$/, "$1"],
  [/^(restapi|ctl)_(username|password)$/, "$1.authentication.$2"],
  [/^(superuser|replication|rewind)_(\w+)$/, "postgresql.authentication.$1.$2"],
  [/^(restapi|ctl|postgresql|citus|consul)_(\w+)$/, "$1.$2"],
];

function fromEnvironment(environment: Environment): unknown[] {
  return Object.entries(environment).flatMap(([variable, value]) => {
    const name = /^PATRONI_(\w+)$/.exec(variable)?.[1]?.toLowerCase() ?? "";
    const [pattern, path] = variables.find(([pattern]) => pattern.test(name)) ?? [];
    if (pattern === undefined || path === undefined || value === "") return [];
    const keys = name.replace(pattern, path).split(".");
    return [keys.reduceRight<unknown>((inner, key) => ({ [key]: inner }), value)];
  });
}

/** The variables that Patroni has passed on to the server and its commands, other than those that every service gets. */
export function inheritedVariables(environment: Environment): Record<string, string> {
  const usual =
    /^(PATRONI_|PYTHON|SYSTEMD_|MEMORY_PRESSURE_|XDG_|LC_|PG_OOM_)|^(LANG(UAGE)?|HOME|(OLD)?PWD|SHELL|SHLVL|USER|LOGNAME|MAIL|TERM|_|INVOCATION_ID|JOURNAL_STREAM|NOTIFY_SOCKET|\w+_DIRECTORY|PG(DATA|BIN))$/;
  return Object.fromEntries(Object.entries(environment).filter(([name]) => /^\w+$/.test(name) && !usual.test(name)));
}
