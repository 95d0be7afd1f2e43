/** Finds what would make Debian's tools mislead an operator, or delete the node. */

import { readdir, realpath } from "node:fs/promises";
import { dirname, join } from "node:path";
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
import { authFileKinds, authFilePath, type ConfigPaths, readStartSettings } from "../config/start-settings.js";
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
  const ignored = await findIgnoredFiles(dirname(file), { pgdata, configFile });
  if (settings.size === 0) return ignored;
  const problem = `"${file}" sets ${[...settings.keys()].join(", ")}, but the server does not read that file`;
  return [warning("debian", file, problem, 'Delete those lines, and use "pg_replica config set".'), ...ignored];
}

/** The entry has links to the real access rules, but "sed -i" and configuration management replace a link with a file. */
async function findIgnoredFiles(entry: string, paths: ConfigPaths): Promise<Finding[]> {
  const found = await readdir(entry, { withFileTypes: true });
  const replaced = authFileKinds.filter((kind) =>
    found.some((entry) => entry.isFile() && entry.name === `pg_${kind}.conf`),
  );
  const added = found.some(({ name }) => name === "conf.d") ? await readdir(join(entry, "conf.d")) : [];
  if (replaced.length + added.length === 0) return [];
  const { values, fingerprint } = await readStartSettings(paths);
  const findings: Finding[] = [];
  const report = (file: string, fix: string) =>
    findings.push(warning("debian", file, `the server does not read "${file}"`, fix));
  for (const kind of replaced) {
    const [file, real] = [join(entry, `pg_${kind}.conf`), authFilePath(kind, paths, values)];
    if ((await realpath(real).catch(() => real)) === (await realpath(file))) continue;
    const forAll = kind === "hba" ? ' "pg_replica config allow" adds a rule on all nodes.' : "";
    report(file, `Move your lines to "${real}", delete this file, and reload.${forAll}`);
  }
  for (const file of added.map((name) => join(entry, "conf.d", name))) {
    if (file.endsWith(".conf") && !fingerprint.includes(`file "${file}"`))
      report(file, 'Delete it, and use "pg_replica config set".');
  }
  return findings;
}
