/**
 * What a member keeps outside its data directory, so that it can clone itself again after that has been emptied. It
 * contains no identity and no vote.
 */
import { existsSync, lstatSync } from "node:fs";
import { mkdir, rm } from "node:fs/promises";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import * as v from "valibot";
import { layoutSchema } from "../../lifecycle/record.js";
import { writeFileAtomically } from "../../storage/disk.js";
import { readText, readTextSync } from "../../storage/limited-read.js";
import { locationSchema } from "../../storage/location.js";
import { lastConfigFile } from "../config/settings.js";
import { pathProblem } from "../os/system.js";
import { nodeFileSchema } from "./node-files.js";

const savedNodeSchema = v.object({
  format: v.literal(1),
  pgdata: v.string(),
  name: v.string(),
  clusterId: v.string(),
  stateDir: v.string(),
  configFile: v.string(),
  /** The Raft addresses of the other members. */
  addresses: v.array(v.string()),
  /** Paths, which are empty if unused. */
  credentials: v.object({
    secretFile: v.string(),
    tlsCertFile: v.string(),
    tlsKeyFile: v.string(),
    tlsCaFile: v.string(),
  }),
  layout: layoutSchema,
  /** Maps each directory that holds data or state to the mount point of its file system. */
  mounts: v.record(v.string(), v.string()),
  files: v.array(nodeFileSchema),
  location: v.optional(locationSchema),
});
export type SavedNode = v.InferOutput<typeof savedNodeSchema>;

/** The second place serves if the first is not writable. packaging/container/entrypoint.sh looks in the first. */
function placesOf(pgdata: string): [beside: string, atHome: string] {
  const beside = `${pgdata}.node`;
  try {
    return [beside, join(homedir(), ".pg_replica", encodeURIComponent(beside))];
  } catch {
    // A container may run under a user ID that has no home directory.
    return [beside, beside];
  }
}

/** Ignores a file that another user could have written, or that was copied from another node. */
export function readSavedNode(pgdata: string): (SavedNode & { readonly file: string }) | null {
  for (const file of placesOf(pgdata).filter(existsSync)) {
    const found = lstatSync(file);
    if (!found.isFile() || found.uid !== process.geteuid?.() || (found.mode & 0o022) !== 0) continue;
    const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), savedNodeSchema), readTextSync(file));
    if (parsed.success && parsed.output.pgdata === pgdata) return { ...parsed.output, file };
  }
  return null;
}

/** Like `lastConfigFile`, but also knows a file outside a data directory that has been emptied or cloned since. */
export function startConfigFile(pgdata: string): string | undefined {
  const last = lastConfigFile(pgdata);
  if (last !== undefined || existsSync(join(pgdata, "postgresql.conf"))) return last;
  const saved = readSavedNode(pgdata)?.configFile;
  return saved === join(pgdata, "postgresql.conf") ? undefined : saved;
}

export async function saveNode(node: SavedNode): Promise<void> {
  const [beside, atHome] = placesOf(node.pgdata);
  const file = (await pathProblem(dirname(beside), "writable", "directory")) === null ? beside : atHome;
  const text = `${JSON.stringify(node)}\n`;
  if ((await readText(file).catch(() => "")) === text) return;
  await mkdir(dirname(file), { recursive: true, mode: 0o700 });
  await writeFileAtomically(file, text, 0o600);
  if (file !== atHome && existsSync(atHome)) await rm(atHome);
}
