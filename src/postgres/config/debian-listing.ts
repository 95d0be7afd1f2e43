/**
 * The entry in /etc/postgresql that makes Debian's tools show a node that `pg_createcluster` did not create. The server does not
 * read it. It must follow the data's version, because purging a version's package drops the clusters listed under that.
 */

import {
  copyFileSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  renameSync,
  rmdirSync,
  symlinkSync,
} from "node:fs";
import { dirname, isAbsolute, join } from "node:path";
import { fsyncDirectory, readFileIfThere, removeFileSync, replaceFileDurably } from "../../storage/durable-file.js";
import { changeSettings, changeSettingsFile, parseSettings } from "../formats/config-file.js";
import { activeSuffix } from "./active-file.js";
import { authFileKinds, authFilePath, type ConfigPaths, parseList, readStartSettings } from "./start-settings.js";

export const debianConfigRoot = "/etc/postgresql";
/** Not "main", which scripts drop in the belief that it is the empty cluster of a new installation. */
export const listingName = "pg_replica";
/** packaging/register.sh looks for this line too. */
export const listingMarker = "# Written by pg_replica for pg_lsclusters. The server does not read this file.";
export const listedSettings = ["data_directory", "port", "unix_socket_directories", "external_pid_file"] as const;
/** Begins the line that makes pg_ctlcluster give up. */
export const refusalStart = "pg_replica runs this server.";
const usualSockets = "/var/run/postgresql";

export function listingDirectory(major: number | string, root = debianConfigRoot): string {
  return join(root, String(major), listingName);
}

export function isListing(directory: string): boolean {
  return readFileIfThere(join(directory, "postgresql.conf"))?.startsWith(listingMarker) === true;
}

/** Brings an existing entry for this data directory up to date. */
export async function refreshListing(paths: ConfigPaths, major: number, root = debianConfigRoot): Promise<void> {
  const versions = existsSync(root) ? readdirSync(root).filter((name) => /^\d+$/.test(name)) : [];
  const found = versions
    .map((version) => listingDirectory(version, root))
    .find((directory) => lists(directory, paths.pgdata));
  if (found === undefined) return;
  const wanted = listingDirectory(major, root);
  if (found !== wanted) {
    mkdirSync(dirname(wanted), { recursive: true });
    renameSync(found, wanted);
    if (readdirSync(dirname(found)).length === 0) rmdirSync(dirname(found));
  }
  const { values } = await readStartSettings(paths);
  const sockets = parseList(values.get("unix_socket_directories") ?? usualSockets).find(isAbsolute);
  changeSettingsFile(join(wanted, "postgresql.conf"), {
    port: values.get("port") ?? "5432",
    unix_socket_directories: sockets ?? usualSockets,
    // pg_dropcluster deletes a server that it does not see running. A socket is better, because every user can probe it.
    external_pid_file: sockets === undefined ? join(paths.pgdata, "postmaster.pid") : null,
  });
  // Debian's users look for these files here. One that they have put in the link's place is left for doctor to report.
  for (const kind of authFileKinds) {
    const [link, target] = [join(wanted, `pg_${kind}.conf`), authFilePath(kind, paths, values)];
    const entry = lstatSync(link, { throwIfNoEntry: false });
    if (link === target || (entry && (!entry.isSymbolicLink() || readlinkSync(link) === target))) continue;
    removeFileSync(link);
    symlinkSync(target, link);
  }
}

/** The version under which Debian's tools find the cluster with this configuration file, or null if they do not. */
export function listedMajor(configFile: string, root = debianConfigRoot): number | null {
  return Number(/^(\d+)\/[^/]+\/postgresql\.conf$/.exec(configFile.replace(`${root}/`, ""))?.[1]) || null;
}

/**
 * Hides an adopted cluster from a version that it no longer has, and gives it an entry under its own. Debian knows a cluster
 * only by the name postgresql.conf, so no other path changes. The server must be down.
 * @returns the file's new path, or null if it keeps its name
 */
export async function relistAdopted(
  { pgdata, configFile }: ConfigPaths,
  major: number,
  root = debianConfigRoot,
): Promise<string | null> {
  if ((listedMajor(configFile, root) ?? major) === major) return null;
  const [active, old, entry] = [configFile + activeSuffix, dirname(configFile), listingDirectory(major, root)];
  renameSync(configFile, active);
  fsyncDirectory(old);
  // Without the refusal that setup has put in this file, Debian's tools could start the entry as a cluster of its own.
  const refusal = readFileIfThere(join(old, "pg_ctl.conf"))
    ?.split("\n")
    .find((line) => line.startsWith(refusalStart));
  if (refusal === undefined || existsSync(entry)) return active;
  mkdirSync(entry, { recursive: true });
  for (const name of ["pg_ctl.conf", "environment"]) replaceFileDurably(join(entry, name), `${refusal}\n`, 0o644);
  copyFileSync(join(old, "start.conf"), join(entry, "start.conf"));
  if (existsSync(join(old, "log"))) symlinkSync(readlinkSync(join(old, "log")), join(entry, "log"));
  const text = changeSettings(`${listingMarker}\n# It reads ${active}.\n`, { data_directory: pgdata });
  replaceFileDurably(join(entry, "postgresql.conf"), text, 0o644);
  await refreshListing({ pgdata, configFile: active }, major, root);
  return active;
}

function lists(directory: string, pgdata: string): boolean {
  const text = readFileIfThere(join(directory, "postgresql.conf")) ?? "";
  return text.startsWith(listingMarker) && parseSettings(text).get("data_directory") === pgdata;
}
