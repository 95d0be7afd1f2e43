/** The file operations behind the check of a new tablespace's directory. */
import { mkdtemp, rmdir, stat } from "node:fs/promises";
import { basename, isAbsolute, join } from "node:path";
import type { DirectoryProbes } from "../requests/host.js";

export const directoryProbes: DirectoryProbes = {
  async createProbe(location) {
    if (!isAbsolute(location)) return null;
    const path = await mkdtemp(join(location, ".pg_replica-")).catch(() => null);
    return path === null ? null : { name: basename(path), remove: () => rmdir(path) };
  },
  async inspect(location, probe) {
    const found = await stat(location).catch(() => null);
    if (found === null || !found.isDirectory() || found.uid !== process.geteuid?.()) return "missing";
    const seen = await stat(join(location, basename(probe))).catch(() => null);
    return seen === null ? "usable" : "shared";
  },
};
