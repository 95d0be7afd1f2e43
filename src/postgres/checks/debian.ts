/** Finds what would make Debian's tools mislead an operator, or delete the node. */

import { join } from "node:path";
import { type Finding, warning } from "../../control/values/findings.js";
import { readText } from "../../storage/limited-read.js";
import { activeSuffix } from "../config/active-file.js";
import {
  debianConfigRoot,
  listedMajor,
  listedSettings,
  listingDirectory,
  listingMarker,
} from "../config/debian-listing.js";
import type { ConfigPaths } from "../config/start-settings.js";
import { parseSettings } from "../formats/config-file.js";

export async function checkDebianFiles(
  { pgdata, configFile }: ConfigPaths,
  root = debianConfigRoot,
): Promise<Finding[]> {
  const read = (path: string) => readText(path).catch(() => "");
  const major = (await read(join(pgdata, "PG_VERSION"))).trim();
  if (major === "") return [];
  const original = configFile.endsWith(activeSuffix) ? configFile.slice(0, -activeSuffix.length) : configFile;
  const version = listedMajor(original, root);
  if (version !== null && version !== Number(major) && (original === configFile || (await read(original)) !== "")) {
    const problem = `the data has version ${major}, but "${original}" lists it under ${version}, so purging postgresql-${version} would delete it`;
    const fix =
      original === configFile
        ? `Restart this node's service before you purge that package. See "After a major upgrade" in docs/setup/debian.md.`
        : `Move that file away. The server reads "${configFile}".`;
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
