/**
 * Configuration files outside the data directory, as on Debian, which pgBackRest does not back up. They are kept in the archive,
 * once for each timeline, in a form that works inside a data directory.
 */
import { readdirSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import * as v from "valibot";
import { type ConfigLine, isInclude, readConfigTree } from "../../../postgres/config/tree.js";
import { timelineName } from "../../../postgres/formats/wal-chain.js";
import { replaceFileDurably } from "../../../storage/durable-file.js";
import { readText } from "../../../storage/limited-read.js";
import type { Repository } from "../adapters/config-file.js";
import { BackupError } from "../state/errors.js";
import type { RestorePlan } from "../state/plan.js";
import { readIfArchived, writeArchived } from "./archive-files.js";
import { readDatabases } from "./info.js";
import type { RunOptions } from "./pgbackrest.js";

interface Configured {
  readonly pgdata: string;
  readonly configFile: string;
}

/** The contents by name, with one character for each byte. */
export type Files = Record<string, string>;

const filesSchema = v.pipe(
  v.string(),
  v.parseJson(),
  v.record(v.pipe(v.string(), v.regex(/^[\w.]+\.conf$/)), v.string()),
);
const archivedName = (timeline: number) => `pg_replica-${timelineName(timeline)}.files`;
/** PostgreSQL's limit. */
const maxDepth = 10;

/** @throws BackupError */
export async function saveOutsideFiles(
  repository: Repository,
  server: Configured,
  timeline: number,
  run: RunOptions,
): Promise<void> {
  await writeArchived(repository, archivedName(timeline), JSON.stringify(await readOutsideFiles(server)), run);
}

/** Returns those that belong to the plan's backup. @throws BackupError */
export async function fetchOutsideFiles(repository: Repository, plan: RestorePlan, run: RunOptions): Promise<Files> {
  const name = archivedName(plan.backup.timeline);
  const { archiveId = "" } =
    (await readDatabases(repository, run)).findLast(
      (database) => database.systemIdentifier === plan.systemIdentifier,
    ) ?? {};
  const text = await readIfArchived(repository, archiveId, name, run);
  if (text === "") return {};
  const files = v.safeParse(filesSchema, text);
  if (files.success) return files.output;
  throw new BackupError("bad-repository", `file "${name}" in the archive is damaged`, "Remove it.");
}

/** Writes them into a restored backup. */
export function restoreOutsideFiles(files: Files, directory: string): void {
  for (const [file, text] of Object.entries(files))
    replaceFileDurably(join(directory, file), Buffer.from(text, "latin1"));
}

/** Returns each of the three main files that a backup would lack all or a part of, with what it includes written into it. */
export async function readOutsideFiles({ pgdata, configFile }: Configured): Promise<Files> {
  const home = dirname(configFile);
  const { lines: settings } = await readConfigTree([configFile, join(pgdata, "postgresql.auto.conf")]);
  const named = (name: string) => settings.findLast(({ directive }) => directive?.name === name)?.directive?.value;
  // pg_replica's own files stay separate, because it rewrites them.
  const own = new Set(
    readdirSync(home).flatMap((name) => (/^pg_replica[\w.]*\.conf$/.test(name) ? join(home, name) : [])),
  );
  const roots = {
    "postgresql.conf": configFile,
    "pg_hba.conf": resolve(home, named("hba_file") ?? "pg_hba.conf"),
    "pg_ident.conf": resolve(home, named("ident_file") ?? "pg_ident.conf"),
  };
  const files: Files = {};
  for (const [name, root] of Object.entries(roots)) {
    const tree = await readConfigTree([root], { paths: own });
    const used = new Set(tree.files);
    const rewrite = async ({ file, text, directive }: ConfigLine) => {
      if (directive === null || !isInclude(directive.name))
        return root === configFile ? text : withLists(text, file, used);
      const target = resolve(dirname(file), directive.value);
      return own.has(target) ? text.replace(target, basename(target)) : `# ${text}`;
    };
    const text = (await Promise.all(tree.lines.map(rewrite))).join("\n");
    const isInBackup = root === join(pgdata, name) && [...used].every((file) => file.startsWith(join(pgdata, "/")));
    if (used.size > 0 && !isInBackup) files[name] = text;
  }
  if (home !== pgdata) for (const path of own) files[basename(path)] = await readText(path, "latin1");
  return files;
}

/** Replaces each "@FILE" in an authentication rule with the names in that file, and adds the file to `used`. */
async function withLists(text: string, file: string, used: Set<string>, depth = 0): Promise<string> {
  const pieces = (line: string) => line.match(/#.*|(?:"[^"]*"?|[^ \t\r\n,"#])+|[ \t\r\n,]+/g) ?? [];
  const expand = async (piece: string) => {
    if (!/^@./.test(piece) || depth > maxDepth) return piece;
    const path = resolve(dirname(file), Buffer.from(piece.slice(1).replaceAll('"', ""), "latin1").toString());
    const list = await readText(path, "latin1").catch(() => null);
    if (list === null) return piece;
    used.add(path);
    const names = pieces(list).filter((piece) => !/^[ \t\r\n,#]/.test(piece));
    return withLists(names.join(",") || '""', path, used, depth + 1);
  };
  return (await Promise.all(pieces(text).map(expand))).join("");
}
