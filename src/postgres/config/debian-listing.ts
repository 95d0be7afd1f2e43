/**
 * The entry in /etc/postgresql that makes Debian's tools show a node that `pg_createcluster` did not create. The server does not
 * read it. It must follow the data's version, because purging a version's package drops the clusters listed under that.
 */
import { existsSync, mkdirSync, readdirSync, renameSync, rmdirSync } from "node:fs";
import { dirname, isAbsolute, join } from "node:path";
import { readFileIfThere } from "../../storage/durable-file.js";
import { type ConfigPaths, parseList, readStartSettings } from "../checks/settings.js";
import { changeSettingsFile, parseSettings } from "./parser.js";

export const debianConfigRoot = "/etc/postgresql";
/** Not "main", which scripts drop in the belief that it is the empty cluster of a new installation. */
export const listingName = "pg_replica";
/** packaging/register.sh looks for this line too. */
export const listingMarker = "# Written by pg_replica for pg_lsclusters. The server does not read this file.";
export const listedSettings = ["data_directory", "port", "unix_socket_directories", "external_pid_file"] as const;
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
  const found = versions.map((version) => listingDirectory(version, root)).find((one) => lists(one, paths.pgdata));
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
}

function lists(directory: string, pgdata: string): boolean {
  const text = readFileIfThere(join(directory, "postgresql.conf")) ?? "";
  return text.startsWith(listingMarker) && parseSettings(text).get("data_directory") === pgdata;
}
