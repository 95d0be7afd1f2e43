/** Reads the settings that the next server start would use. PostgreSQL, not this reader, decides whether they are valid. */
import { readdir } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { readText } from "../../storage/limited-read.js";
import { unquoteSetting } from "../formats/config-file.js";

export { parseBoolean } from "../../control/config/parameters.js";

export interface Installation {
  readonly pgdata: string;
  readonly bindir: string;
  readonly configFile: string;
}

export type ConfigPaths = Pick<Installation, "pgdata" | "configFile">;

export interface StartSettings {
  /** Values as written, by lower-case name. Settings left at their default are absent. */
  readonly values: ReadonlyMap<string, string>;
  /** The file and line of each setting's last assignment. */
  readonly locations: ReadonlyMap<string, string>;
  /** Changes whenever anything other than a comment line changes in any of the files. May contain secrets. */
  readonly fingerprint: string;
}

/** PostgreSQL's limit, which also ends include cycles. */
const maxIncludeDepth = 10;
const assignment = /^\s*([^\s='#]+)\s*=?\s*('(?:[^'\\]|\\.|'')*'|[^\s'#]+)/;

/** @param proposed contents by path, used instead of what those files hold now */
export async function readStartSettings(
  { pgdata, configFile }: ConfigPaths & Partial<Installation>,
  proposed?: ReadonlyMap<string, string>,
): Promise<StartSettings> {
  const values = new Map<string, string>();
  const locations = new Map<string, string>();
  const seen: string[] = [];

  function unreadable(path: string): null {
    seen.push(`unreadable ${path}`);
    return null;
  }

  async function includedFiles(directive: string, path: string): Promise<string[]> {
    if (directive !== "include_dir") return [path];
    const names = (await readdir(path).catch(() => unreadable(path))) ?? [];
    return names
      .filter((name) => /^[^.].*\.conf$/.test(name))
      .sort()
      .map((name) => join(path, name));
  }

  async function read(file: string, parents: readonly string[]): Promise<void> {
    if (parents.length > maxIncludeDepth || parents.includes(file)) return;
    const text = proposed?.get(file) ?? (await readText(file).catch(() => unreadable(file))) ?? "";
    for (const { line, number } of contentLines(text)) {
      const location = `file "${file}" line ${number}`;
      seen.push(location, line);
      const [name, value] = parseAssignment(line);
      if (/^include(_if_exists|_dir)?$/.test(name)) {
        for (const included of await includedFiles(name, resolve(dirname(file), value)))
          await read(included, [...parents, file]);
      } else if (name !== "") {
        values.set(name, value);
        locations.set(name, location);
      }
    }
  }

  await read(configFile, []);
  await read(join(pgdata, "postgresql.auto.conf"), []);
  const commandLine = await readText(join(pgdata, "postmaster.opts")).catch(() => "");
  for (const [name, value] of commandLineSettings(commandLine)) values.set(name, value);
  return { values, locations, fingerprint: seen.join("\n") };
}

/** Returns the lines that are neither blank nor comments. */
export function contentLines(text: string): Array<{ line: string; number: number }> {
  return text.split("\n").flatMap((line, index) => (/^\s*(#|$)/.test(line) ? [] : [{ line, number: index + 1 }]));
}

export const authFileKinds = ["hba", "ident"] as const;

export function authFilePath(
  kind: "hba" | "ident",
  { pgdata, configFile }: ConfigPaths,
  values: StartSettings["values"],
): string {
  return resolve(pgdata, values.get(`${kind}_file`) ?? join(dirname(configFile), `pg_${kind}.conf`));
}

function parseAssignment(line: string): [name: string, value: string] {
  const [, name = "", value = ""] = assignment.exec(line) ?? [];
  return [name.toLowerCase(), unquoteSetting(value)];
}

const shortOptions: Readonly<Record<string, string>> = {
  B: "shared_buffers",
  h: "listen_addresses",
  k: "unix_socket_directories",
  N: "max_connections",
  p: "port",
};

/** The service manager is assumed to repeat the last command line, which overrides the files. */
export function commandLineSettings(commandLine: string): Array<[string, string]> {
  const args = /"(.*)"/s.exec(commandLine)?.[1]?.split('" "') ?? [];
  return args.flatMap((argument, index): Array<[string, string]> => {
    if (argument === "-l") return [["ssl", "on"]];
    const [, option, attached] = /^-([-cBhkNp])(.*)$/s.exec(argument) ?? [];
    if (option === undefined) return [];
    const text = attached || (args[index + 1] ?? "");
    const short = shortOptions[option];
    if (short !== undefined) return [[short, text]];
    const [name = "", ...value] = text.split("=");
    return [[name.toLowerCase().replaceAll("-", "_"), value.join("=")]];
  });
}

/** Accepts decimal, octal, hexadecimal and floating-point notation. Returns NaN for anything else. */
export function parseInteger(text: string): number {
  const digits = text.trim().replace(/^\+/, "");
  if (/^0\d+$/.test(digits)) return Number(`0o${digits}`);
  return digits === "" ? Number.NaN : Math.round(Number(digits));
}

/** @param defaultUnitBytes the unit of a value that names none */
export function parseBytes(text: string, defaultUnitBytes: number): number {
  if (!Number.isNaN(parseInteger(text))) return parseInteger(text) * defaultUnitBytes;
  const [, amount = "", prefix = ""] = /^(.*?)([kMGT]?)B\s*$/.exec(text) ?? [];
  return (
    (amount.includes(".") ? Number(amount) : parseInteger(amount)) * 1024 ** ["", "k", "M", "G", "T"].indexOf(prefix)
  );
}

/** Splits a comma-separated list whose items may be double-quoted. */
export function parseList(text: string): string[] {
  return [...text.matchAll(/"((?:[^"]|"")*)"|([^,\s][^,]*)/g)].map(
    ([, quoted, bare = ""]) => quoted?.replaceAll('""', '"') ?? bare.trim(),
  );
}
