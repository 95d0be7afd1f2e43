/** Copies and restores the files in a data directory that belong to the node and that a clone would not replace. */
import { existsSync, mkdirSync, symlinkSync } from "node:fs";
import { lstat, readdir, readlink } from "node:fs/promises";
import { dirname, join, relative, resolve } from "node:path";
import * as v from "valibot";
import { isMissing, replaceFileDurably } from "../../storage/durable-file.js";
import { readBytes } from "../../storage/limited-read.js";
import { type ConfigTree, readConfigTree } from "../config/tree.js";
import { isThere, ownEntries } from "../directory/entries.js";
import { changeSettings, isAutoConf } from "../formats/config-file.js";

const relativePath = v.pipe(
  v.string(),
  v.check((path) => path.split("/").every((name) => name !== "" && name !== ".."), "invalid path"),
);

export const nodeFileSchema = v.variant("kind", [
  v.object({ kind: v.literal("file"), path: relativePath, mode: v.number(), base64: v.string() }),
  v.object({ kind: v.literal("link"), path: relativePath, target: v.string() }),
  v.object({ kind: v.literal("directory"), path: relativePath }),
]);
export type NodeFile = v.InferOutput<typeof nodeFileSchema>;

/** The server reads these unless a setting names others. */
const defaultFiles = ["pg_hba.conf", "pg_ident.conf", "pg_hosts.conf", "server.crt", "server.key"];
/** A larger file is a log or a dump, not configuration. */
const maxFileBytes = 1024 * 1024;

/** Returns the configuration files inside `pgdata`, and the certificates, scripts and other files there that they name. */
export async function readNodeFiles(pgdata: string, configFile: string): Promise<NodeFile[]> {
  const settings = await readConfigTree([configFile, join(pgdata, "postgresql.auto.conf")]);
  const ruleFiles = settings.lines.flatMap(({ directive }) =>
    directive && /^(?:hba|ident|hosts)_file$/.test(directive.name) ? [directive.value] : [],
  );
  const rules = await readConfigTree(
    ["pg_hba.conf", "pg_ident.conf", "pg_hosts.conf", ...ruleFiles].map((file) => resolve(pgdata, file)),
  );
  const named = new Set([...defaultFiles, ...pathsIn(settings), ...pathsIn(rules)]);
  const present = new Set(await readdir(pgdata).catch((error) => (isMissing(error) ? [] : Promise.reject(error))));
  const files = new Map<string, NodeFile>();
  // A long pg_hba.conf has thousands of words, and resolving each would stall the agent.
  const possible = [...named].filter((name) => /^[./]|\.\./.test(name) || present.has(name.replace(/\/.*/s, "")));
  for (const path of new Set(possible.map((name) => relative(pgdata, resolve(pgdata, name))))) {
    const [first = ""] = path.split("/");
    if (!present.has(first) || ["pg_replica", ...ownEntries].includes(first)) continue;
    const file = await readNodeFile(pgdata, path);
    if (file !== null) files.set(file.path, file);
  }
  return [...files.values()];
}

/** Any word can be a path, as in a command, a connection string, or an "@" entry of pg_hba.conf. */
function pathsIn({ files, lines }: ConfigTree): string[] {
  const words = lines.flatMap(({ text, directive }) => {
    if (/^\s*(#|$)/.test(text)) return [];
    const line = Buffer.from(text, "latin1").toString().replace(/#.*/, "");
    return [directive?.value ?? "", ...line.split(/[\s='"@,;]+/)];
  });
  return [...files, ...words];
}

/** If the path leads through a symbolic link, returns that link. */
async function readNodeFile(pgdata: string, wanted: string): Promise<NodeFile | null> {
  let path = "";
  for (const name of wanted.split("/")) {
    path = join(path, name);
    const place = join(pgdata, path);
    const found = await lstat(place).catch(() => null);
    if (found === null) return null;
    if (found.isSymbolicLink()) return { kind: "link", path, target: await readlink(place) };
    if (found.isDirectory()) continue;
    const bytes = found.isFile() ? await readBytes(place, maxFileBytes).catch(() => null) : null;
    if (bytes === null) return null;
    const content = isAutoConf(place) ? withoutUpstream(bytes) : bytes;
    return { kind: "file", path, mode: found.mode & 0o777, base64: content.toString("base64") };
  }
  return { kind: "directory", path };
}

/** The upstream changes at every failover, and a new clone must not have one. */
function withoutUpstream(autoConf: Buffer): Buffer {
  const text = changeSettings(autoConf.toString("latin1"), { primary_conninfo: null, primary_slot_name: null });
  return Buffer.from(text, "latin1");
}

/** Keeps any file that exists. */
export function restoreNodeFiles(pgdata: string, files: readonly NodeFile[]): void {
  for (const file of files) {
    const place = join(pgdata, file.path);
    if (isThere(place)) continue;
    const directory = file.kind === "directory" ? place : dirname(place);
    if (!existsSync(directory)) mkdirSync(directory, { recursive: true, mode: 0o700 });
    if (file.kind === "link") symlinkSync(file.target, place);
    if (file.kind === "file") replaceFileDurably(place, Buffer.from(file.base64, "base64"), file.mode);
  }
}
