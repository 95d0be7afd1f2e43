/** Finds what would make Debian's tools mislead an operator, or delete the node. */
import { join } from "node:path";
import { type Finding, warning } from "../../control/api/findings.js";
import { readText } from "../../storage/limited-read.js";
import { debianConfigRoot, listedSettings, listingDirectory, listingMarker } from "../config/debian-listing.js";
import { parseSettings } from "../config/parser.js";
import type { ConfigPaths } from "./settings.js";

export async function checkDebianFiles(
  { pgdata, configFile }: ConfigPaths,
  root = debianConfigRoot,
): Promise<Finding[]> {
  const read = (path: string) => readText(path).catch(() => "");
  const major = (await read(join(pgdata, "PG_VERSION"))).trim();
  if (major === "") return [];
  const [, version, name] = /^(\d+)\/([^/]+)\/postgresql\.conf$/.exec(configFile.replace(`${root}/`, "")) ?? [];
  if (version !== undefined && version !== major) {
    const problem = `the data has version ${major}, but Debian lists it as cluster ${version}/${name}, so purging postgresql-${version} would delete it`;
    const fix = `Do not purge that package or drop that cluster. See "After a major upgrade" in docs/setup/debian.md.`;
    return [warning("debian", configFile, problem, fix)];
  }
  const file = join(listingDirectory(major, root), "postgresql.conf");
  const text = await read(file);
  const settings = parseSettings(text);
  if (!text.startsWith(listingMarker) || settings.get("data_directory") !== pgdata) return [];
  for (const listed of listedSettings) settings.delete(listed);
  if (settings.size === 0) return [];
  const problem = `"${file}" sets ${[...settings.keys()].join(", ")}, but the server does not read that file`;
  return [warning("debian", file, problem, 'Delete those lines, and use "pg_replica config set".')];
}
