/** Turns a document or a patch, as a user wrote it, into a canonical `ConfigDocument`. */

import type { CoreDocument } from "../state/config.js";
import {
  type ConfigDocument,
  documentBytes,
  documentSchema,
  featureSections,
  maxDocumentBytes,
  type ServerConfig,
  type SlotConfig,
} from "../state/config.js";
import type { QuorumPolicy, SitePolicy } from "../state/policy.js";
import { parse } from "../values/schema.js";
import { parseBoolean, whyRefused } from "./parameters.js";
import { hidden } from "./secrets.js";

/** Keys, and list positions counted from 0. */
export type Path = ReadonlyArray<string | number>;

export function formatPath(path: Path): string {
  const parts = path.map((key) => (typeof key === "number" ? ` rule ${key + 1}` : `.${key.slice(0, 130)}`));
  return (
    parts
      .join("")
      .slice(1)
      .replace(/\p{Cc}/gu, "?") || "configuration"
  );
}

/** The message begins with the formatted path and never contains a value. */
export class ConfigError extends Error {
  override readonly name = "ConfigError";
  constructor(
    path: Path,
    cause: string,
    readonly hint: string = "",
  ) {
    super(`${formatPath(path)}: ${cause}`);
  }
}

/** Whether the message is that of a `ConfigError` for `path`. An agent's reply has only the message. */
export function isErrorAt(message: string, path: Path): boolean {
  return message.toLowerCase().startsWith(`${formatPath(path).toLowerCase()}: `);
}

/** Returns undefined for an empty section. */
type Parser<T> = (value: unknown, path: Path) => T | undefined;
type Fields<T> = { readonly [K in keyof T]-?: Parser<T[K]> };

/** PostgreSQL 13 reads lines of pg_hba.conf into a buffer of 8 kB. */
const maxTextLength = 8000;

const sections: Fields<CoreDocument> = {
  name: (value, path) =>
    matching(value, path, /^[\p{L}\p{N}_.-]{1,63}$/u, 'a name has 1 to 63 letters, digits, "_", "." and "-"'),
  postgresql: (value, path) => serverConfig(value, path, "cluster"),
  nodes: mapping((value, path, name) => {
    matching(name, path, /^[a-z0-9_.-]{1,63}$/, "invalid node name");
    return serverConfig(value, path, "node");
  }),
  slots: mapping(slot),
  sites: (value, path) =>
    fields<SitePolicy>(value, path, {
      preferred: (item, at) => matching(item, at, /^[a-z0-9_.-]{1,63}$/, "invalid site name"),
    }),
  quorum: quorumPolicy,
};

export const sectionNames: readonly string[] = Object.keys(sections);

/** Checks everything that needs no server. @throws ConfigError */
export function parseDocument(input: unknown): ConfigDocument {
  const added = featureSections.merge(({ name, parse }) => ({ [name]: parse }));
  const document = fields<CoreDocument>(input, [], { ...sections, ...added }) ?? {};
  if (documentBytes(document) > maxDocumentBytes) throw tooLarge();
  return parse(documentSchema, document);
}

export function tooLarge(): ConfigError {
  return new ConfigError([], `the size exceeds the limit of ${maxDocumentBytes / 1024} kB`);
}

/** Applies a JSON merge patch: mappings are merged, null removes an entry, and lists are replaced. @throws ConfigError */
export function patchDocument(document: ConfigDocument, patch: unknown): ConfigDocument {
  return parseDocument(merge(document, patch, []));
}

function merge(target: unknown, patch: unknown, path: Path): unknown {
  if (!isMapping(patch) || !isMapping(target)) return patch;
  const merged = new Map(Object.entries(target));
  for (const [key, value] of entries(patch, path)) merged.set(key, merge(merged.get(key), value, [...path, key]));
  return Object.fromEntries(merged);
}

export function isMapping(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Parameter names are not case-sensitive. */
function entries(value: unknown, path: Path): Map<string, unknown> {
  if (!isMapping(value)) throw new ConfigError(path, "expected a mapping of names to values");
  const found = new Map<string, unknown>();
  for (const [written, item] of Object.entries(value)) {
    const key = path.at(-1) === "parameters" ? written.toLowerCase() : written;
    if (found.has(key)) throw new ConfigError([...path, key], "specified more than once");
    // The peer protocol's decoder rejects this key.
    if (key === "__proto__") throw new ConfigError([...path, key], "invalid name");
    found.set(key, item);
  }
  return found;
}

function mapping<T>(parse: (value: unknown, path: Path, key: string) => T | undefined): Parser<Record<string, T>> {
  return (value, path) => {
    const parsed = [...entries(value, path)].flatMap(([key, item]) => {
      const result = item === null || item === undefined ? undefined : parse(item, [...path, key], key);
      return result === undefined ? [] : [[key, result] as const];
    });
    return parsed.length === 0 ? undefined : Object.fromEntries(parsed);
  };
}

export function fields<T>(value: unknown, path: Path, parsers: Fields<T>): T | undefined {
  return mapping((item, at, key) => {
    if (Object.hasOwn(parsers, key)) return parsers[key as keyof T](item, at);
    const hint = 'To convert a Patroni configuration, use "pg_replica config import-patroni".';
    throw new ConfigError(at, `unrecognized key; expected one of ${Object.keys(parsers).join(", ")}`, hint);
  })(value, path) as T | undefined;
}

export function text(value: unknown, path: Path): string {
  if (typeof value === "boolean") return value ? "on" : "off";
  if (typeof value === "number") return String(value);
  if (typeof value !== "string") throw new ConfigError(path, "expected a single value");
  if (value.length > maxTextLength) throw new ConfigError(path, `longer than ${maxTextLength} characters`);
  if (/[\0\p{Cs}]/u.test(value)) throw new ConfigError(path, "contains a zero byte or invalid Unicode");
  if (value.endsWith(hidden)) {
    throw new ConfigError(path, `"${hidden}" is a placeholder`, '"pg_replica config show" prints the real value.');
  }
  return value;
}

export function matching(value: unknown, path: Path, pattern: RegExp, cause: string): string {
  const found = text(value, path);
  if (!pattern.test(found)) throw new ConfigError(path, cause);
  return found;
}

function serverConfig(value: unknown, path: Path, scope: "cluster" | "node"): ServerConfig | undefined {
  const parameters = mapping((item, at, name) => {
    const setting = text(item, at);
    const cause = whyRefused(name, setting, scope);
    if (cause !== null) throw new ConfigError(at, cause);
    return setting;
  });
  return fields<ServerConfig>(value, path, { parameters, pg_hba: rules, pg_ident: rules });
}

function rules(value: unknown, path: Path): string[] | undefined {
  if (!Array.isArray(value)) throw new ConfigError(path, "expected a list of rules");
  return value.length === 0 ? undefined : value.map((item, index) => rule(item, [...path, index]));
}

function rule(value: unknown, path: Path): string {
  const line = text(value, path).trim();
  // A trailing backslash would continue the rule on the next line of the file.
  if (/[\r\n]|\\$/.test(line)) throw new ConfigError(path, "a rule must be a single line");
  if (/^include(_if_exists|_dir)?\s/.test(line)) throw new ConfigError(path, "include directives are not allowed");
  if (line.includes("# pg_replica:")) throw new ConfigError(path, 'comments beginning with "pg_replica:" are reserved');
  return line;
}

/** As in Patroni, a slot without a type is logical if it names a database or a plugin. */
function slot(value: unknown, path: Path, name: string): SlotConfig {
  matching(name, path, /^[a-z0-9_]{1,63}$/, 'a slot name has 1 to 63 lower-case letters, digits and "_"');
  if (name.startsWith("pg_replica_")) throw new ConfigError(path, 'the prefix "pg_replica_" is reserved');
  const { type, database, plugin } =
    fields<{ type?: string; database?: string; plugin?: string }>(value, path, {
      type: (item, at) => matching(item, at, /^(physical|logical)$/, 'expected "physical" or "logical"'),
      database: text,
      plugin: text,
    }) ?? {};
  if (type !== "logical" && !database && !plugin) return { type: "physical" };
  if (type === "physical") throw new ConfigError(path, "a physical slot has no database or plugin");
  if (!database || !plugin) throw new ConfigError(path, "a logical slot needs a database and a plugin");
  return { type: "logical", database, plugin };
}

/** `second_site=off` is the default, and is left out so that equivalent documents are equal. */
function quorumPolicy(value: unknown, path: Path): QuorumPolicy | undefined {
  return fields<QuorumPolicy>(value, path, {
    acks: (item, at) => Number(matching(item, at, /^[1-9]\d?$/, "expected a number of standbys from 1 to 99")),
    second_site: (item, at) => {
      const word = text(item, at).toLowerCase();
      if (word === "preferred" || word === "required") return word;
      if (parseBoolean(word) === false) return undefined;
      const hint = 'Without another site, commits continue under "preferred" and wait under "required".';
      throw new ConfigError(at, 'expected "preferred", "required" or "off"', hint);
    },
    strict: (item, at) => {
      const isStrict = parseBoolean(text(item, at));
      if (isStrict === null) throw new ConfigError(at, 'expected "on" or "off"');
      return isStrict;
    },
  });
}
