/** Clusters managed by Debian's postgresql-common. Installing PostgreSQL creates one on the default port. */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { debianConfigRoot, isListing } from "../../postgres/config/debian-listing.js";
import { readFileIfThere, replaceFileDurably } from "../../storage/durable-file.js";
import { entriesSync } from "../../storage/walk.js";
import { queryProgram, runSystemCommand } from "./host.js";

export interface DebianCluster {
  /** As in "15/main". */
  readonly id: string;
  readonly port: number;
  readonly pgdata: string;
  readonly isRunning: boolean;
}

/** PostgreSQL gives lower OIDs only to the objects that initdb creates. */
const firstUserOid = 16_384;

/** Leaves out the entry of pg_replica's own node. */
export function debianClusters(): DebianCluster[] {
  const listing = queryProgram("pg_lsclusters", "--no-header") ?? "";
  const clusters = [...listing.matchAll(/^(\S+) +(\S+) +(\d+) +(\S+) +\S+ +(\/.*?) +\S+ *$/gm)].map(
    ([, version, name, port, status = "", pgdata = ""]) => ({
      id: `${version}/${name}`,
      port: Number(port),
      pgdata,
      isRunning: status.startsWith("online"),
    }),
  );
  return clusters.filter(({ id }) => !isListing(join(debianConfigRoot, id)));
}

export function debianFile(id: string, name: "postgresql.conf" | "start.conf" | "environment"): string {
  return join(debianConfigRoot, id, name);
}

export const startModeMarker = "# Set by pg_replica setup.";

export function setStartMode(directory: string, mode: "manual" | "disabled"): void {
  replaceFileDurably(join(directory, "start.conf"), `${startModeMarker}\n${mode}\n`, 0o644);
}

/** True if the cluster holds its port now, or would take it at the next boot. */
export function isActive({ id, isRunning }: DebianCluster): boolean {
  return isRunning || !/^\s*(manual|disabled)\b/m.test(readFileIfThere(debianFile(id, "start.conf")) ?? "");
}

/** True if the cluster is not a standby and has no user-created database, tablespace or table. */
export function isUnused({ pgdata }: DebianCluster): boolean {
  if (!existsSync(join(pgdata, "base")) || existsSync(join(pgdata, "standby.signal"))) return false;
  const hasUserObject = (directory: string) => {
    for (const { name } of entriesSync(join(pgdata, directory)))
      if (Number.parseInt(name, 10) >= firstUserOid) return true;
    return false;
  };
  const databases = readdirSync(join(pgdata, "base")).map((name) => join("base", name));
  return !["base", "pg_tblspc", ...databases].some(hasUserObject);
}

export function stopDebianCluster(id: string): void {
  const cluster = debianClusters().find((cluster) => cluster.id === id);
  if (cluster?.isRunning) runSystemCommand("pg_ctlcluster", ...id.split("/"), "stop");
}
