/**
 * Describes an upgraded data directory as links to the old one plus the remaining files, so that a standby can build the
 * same from its own data. The links are found by comparing inodes, which works for any pair of versions.
 */
import { lstatSync, realpathSync } from "node:fs";
import { join } from "node:path";
import * as v from "valibot";
import { ownEntries } from "../../../postgres/directory/entries.js";
import { listTree, type Tree, unhurried } from "./files.js";
import { versionDirectories } from "./workspace.js";

const relativePath = v.pipe(
  v.string(),
  v.check((path) => ownEntries.includes(path.split("/")[0] ?? "") && !path.split("/").includes(".."), "invalid path"),
);

export const manifestSchema = v.object({
  /** The shutdown checkpoint that pg_upgrade started from. */
  source: v.object({
    systemIdentifier: v.string(),
    timeline: v.number(),
    checkpointLsn: v.string(),
    dataChecksums: v.boolean(),
  }),
  /** OIDs. */
  tablespaces: v.array(v.pipe(v.string(), v.regex(/^\d+$/))),
  /** The old OID of each tablespace, by its new one. Before PostgreSQL 15, pg_upgrade does not preserve them. */
  oldTablespaces: v.optional(v.record(v.string(), v.string())),
  directories: v.array(relativePath),
  /** The old and new path of the first segment of each logged relation. */
  links: v.array(v.tuple([relativePath, relativePath])),
  /** Paths and sizes. */
  files: v.array(v.tuple([relativePath, v.number()])),
});
export type Manifest = v.InferOutput<typeof manifestSchema>;

/** Splits a relation file's path into that of the relation's first segment, the fork and the segment. */
export function relationFile(path: string): { relation: string; fork: string; suffix: string } | null {
  const [, relation, fork = "", segment = ""] =
    /^((?:base|pg_tblspc)\/.*\/\d+)(_fsm|_vm|_init)?(\.\d+)?$/.exec(path) ?? [];
  return relation === undefined ? null : { relation, fork, suffix: fork + segment };
}

/** Lists the given top-level directories and, through the links in pg_tblspc, that version's part of each tablespace. */
export function listData(pgdata: string, major: number, directories: readonly string[]): Tree {
  const spaces = versionDirectories(pgdata, major).map(({ oid, name }) => `pg_tblspc/${oid}/${name}`);
  const tree: Tree = { directories: [], files: [] };
  for (const directory of [...directories, ...spaces]) {
    tree.directories.push(directory);
    listTree(pgdata, directory, tree);
  }
  return tree;
}

/** A standby has slots of its own, and archives nothing that it has not written. */
const primaryOnly = /^(?:pg_replslot|pg_wal\/archive_status)\/./;

type Directory = { readonly pgdata: string; readonly major: number };

const stat = (pgdata: string, path: string) => lstatSync(join(pgdata, path), { bigint: true });

/** Maps the old path of each linked relation's first segment to its new one. */
export async function findLinks(old: Directory, target: Directory): Promise<Map<string, string>> {
  const byInode = new Map<string, string>();
  for await (const path of unhurried(listData(old.pgdata, old.major, ["base"]).files)) {
    if (relationFile(path)?.suffix !== "") continue;
    const { dev, ino } = stat(old.pgdata, path);
    byInode.set(`${dev}:${ino}`, path);
  }
  const links = new Map<string, string>();
  for await (const path of unhurried(listData(target.pgdata, target.major, ["base"]).files)) {
    if (relationFile(path)?.suffix !== "") continue;
    const { dev, ino } = stat(target.pgdata, path);
    const from = byInode.get(`${dev}:${ino}`);
    if (from !== undefined) links.set(from, path);
  }
  return links;
}

export function describeUpgrade(
  old: Directory,
  target: Directory,
  links: ReadonlyMap<string, string>,
  source: Manifest["source"],
): Manifest {
  const top = ownEntries.filter((name) =>
    lstatSync(join(target.pgdata, name), { throwIfNoEntry: false })?.isDirectory(),
  );
  const { directories, files } = listData(target.pgdata, target.major, top);
  const linked = new Set(links.values());
  const initialForks = new Set(files.filter((path) => path.endsWith("_init")));
  // A visibility map must agree with the node's own pages, so a standby never gets the primary's.
  const created = ["PG_VERSION", ...files].filter((path) => {
    const file = relationFile(path);
    return file === null || file.fork === "_init" || !linked.has(file.relation);
  });
  return {
    source,
    tablespaces: versionDirectories(target.pgdata, target.major).map(({ oid }) => oid),
    oldTablespaces: matchTablespaces(old, target),
    directories: directories.filter((path) => !primaryOnly.test(path)),
    // A standby has only the initial fork of an unlogged relation.
    links: [...links].filter(([, to]) => !initialForks.has(`${to}_init`)),
    files: created
      .filter((path) => !primaryOnly.test(path))
      .map((path) => [path, Number(stat(target.pgdata, path).size)]),
  };
}

/** Both versions keep a tablespace in the same location. */
function matchTablespaces(old: Directory, target: Directory): Record<string, string> {
  const locations = ({ pgdata, major }: Directory) =>
    versionDirectories(pgdata, major).map(({ oid }) => [realpathSync(join(pgdata, "pg_tblspc", oid)), oid] as const);
  const oldOids = new Map(locations(old));
  return Object.fromEntries(locations(target).map(([location, oid]) => [oid, oldOids.get(location) ?? oid]));
}
