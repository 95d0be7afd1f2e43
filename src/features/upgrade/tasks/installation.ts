/** What can differ between two installations of PostgreSQL, apart from their code, and changes the meaning of stored data. */
import { existsSync, readdirSync } from "node:fs";
import { join, parse } from "node:path";
import { maxLargeFileBytes, readBytesSync } from "../../../storage/limited-read.js";
import type { LiveServer } from "./live-server.js";
import type { Cluster } from "./scratch-cluster.js";
import { queryStopped } from "./single-user.js";
import type { ToolContext } from "./workers.js";

export interface Differences {
  /** The collation providers whose libraries have another version, by their letters in pg_collation. */
  readonly providers: readonly string[];
  /** Files of text search dictionaries, by the paths that they have or should have in the new installation. */
  readonly changedFiles: readonly string[];
  readonly missingFiles: readonly string[];
}

/** Only a language with rules of its own shows the version of ICU's locale data. */
const factsSql = `
SELECT (SELECT setting || '/tsearch_data' FROM pg_config WHERE name = 'SHAREDIR') AS dictionaries,
       (SELECT max(pg_collation_actual_version(oid)) FROM pg_collation WHERE collname = 'sv-x-icu') AS i,
       (SELECT max(pg_collation_actual_version(oid)) FROM pg_collation WHERE collprovider = 'c') AS c`;
type Facts = { readonly dictionaries: string } & Readonly<Record<"i" | "c", string | null>>;

/** @param next a stopped cluster of the new version */
export async function compareInstallations(
  context: ToolContext,
  server: LiveServer,
  next: Cluster,
): Promise<Differences> {
  const [old] = (await server.rows<Facts>(null, factsSql)) as [Facts];
  const [target] = (await queryStopped<Facts>(context, next, "template1", factsSql, ["fsync=off"])) as [Facts];
  const [changedFiles, missingFiles]: [string[], string[]] = [[], []];
  const read = (path: string) => readBytesSync(path, maxLargeFileBytes);
  for (const name of readdirSync(old.dictionaries, { withFileTypes: true }).flatMap((entry) =>
    entry.isDirectory() ? [] : entry.name,
  )) {
    const [before, after] = [join(old.dictionaries, name), join(target.dictionaries, name)];
    if (!existsSync(before)) continue;
    if (!existsSync(after)) missingFiles.push(after);
    else if (!read(before).equals(read(after))) changedFiles.push(after);
  }
  const providers = (["i", "c"] as const).filter(
    (provider) => old[provider] && target[provider] && old[provider] !== target[provider],
  );
  return { providers, changedFiles, missingFiles };
}

/** Returns those of `files` that a dictionary of the database names. */
export async function filesInUse(server: LiveServer, database: string, files: readonly string[]): Promise<string[]> {
  if (files.length === 0) return [];
  const rows = await server.rows<{ options: string | null }>(
    database,
    "SELECT dictinitoption AS options FROM pg_ts_dict",
  );
  return files
    .filter((file) => /\.(?:affix|dict|rules|stop|syn|ths)$/.test(file))
    .filter((file) => rows.some(({ options }) => options?.includes(`'${parse(file).name}'`)));
}
