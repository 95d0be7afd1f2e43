/** The directory in which an upgrade works, and what its online part leaves there for the offline part. */

import { existsSync, readdirSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import * as v from "valibot";
import { surveyLayout } from "../../../postgres/directory/layout.js";
import { stagingPlace } from "../../../postgres/volumes/mounts.js";
import { removeTreeSync } from "../../../storage/deletion.js";
import { replaceFileDurably } from "../../../storage/durable-file.js";
import { maxLargeFileBytes, readBytesSync } from "../../../storage/limited-read.js";
import { endWorkers } from "./workers.js";

/** It is on the data's file system, because hard links cannot leave that. Its prefix keeps it out of base backups. */
export class Workspace {
  readonly root: string;
  /** The new data directory. */
  readonly data: string;
  /** What the standbys fetch. */
  readonly parcel: string;
  /** Exists from the first change outside this directory until that has been undone. */
  readonly journal: string;

  constructor(pgdata: string, name: "upgrade" | "upgrade.check" = "upgrade") {
    this.root = join(stagingPlace(pgdata), `pgsql_tmp.${name}`);
    this.data = join(this.root, "data");
    this.parcel = join(this.root, "parcel");
    this.journal = join(this.root, "journal");
  }

  async create(): Promise<void> {
    await this.remove();
    await mkdir(this.root, { recursive: true, mode: 0o700 });
  }

  async remove(): Promise<void> {
    if (!existsSync(this.root)) return;
    await endWorkers(this.root);
    removeTreeSync(this.root, "own");
  }

  writeSpec(spec: UpgradeSpec): void {
    replaceFileDurably(join(this.root, "brief.json"), JSON.stringify(spec));
  }

  readSpec(): UpgradeSpec {
    return v.parse(specSchema, JSON.parse(String(readBytesSync(join(this.root, "brief.json"), maxLargeFileBytes))));
  }
}

const specSchema = v.object({
  from: v.number(),
  to: v.number(),
  old: v.object({ bindir: v.string(), configFile: v.string() }),
  bindir: v.string(),
  /** The role that initdb created. */
  superuser: v.string(),
  /** The agents' database. */
  database: v.string(),
  /** The replication roles that may call pg_start_backup in that database. */
  backupRoles: v.array(v.string()),
  /** The file of pg_replication_origin. */
  originsFile: v.optional(v.string()),
  /** The logical slots that the new version is to have. */
  slots: v.array(
    v.object({
      name: v.string(),
      database: v.string(),
      plugin: v.string(),
      isTwoPhase: v.boolean(),
      isFailover: v.boolean(),
    }),
  ),
  /** The old paths of the relations that the standbys get from the primary, even if pg_upgrade links them. */
  copiedRelations: v.optional(v.array(v.string()), []),
  /** By their old paths. */
  staleIndexes: v.optional(
    v.array(v.object({ database: v.string(), name: v.string(), path: v.string(), reason: v.string() })),
    [],
  ),
});

/** What the offline work must know, and only a running server can tell. */
export type UpgradeSpec = v.InferOutput<typeof specSchema>;

/** The directories in which `major` keeps its data in this node's tablespaces. */
export function versionDirectories(pgdata: string, major: number): Array<{ oid: string; name: string; path: string }> {
  return Object.entries(surveyLayout(pgdata, major).tablespaces).flatMap(([oid, space]) =>
    (existsSync(space) ? readdirSync(space) : [])
      .filter((name) => new RegExp(`^PG_${major}_\\d+$`).test(name))
      .map((name) => ({ oid, name, path: join(space, name) })),
  );
}
