/**
 * Upgrades a copy of the schema while the server runs. `pg_upgrade --check` misses whatever fails only when the schema is
 * restored, and the time that pg_upgrade takes depends on the schema, not on the rows.
 */
import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import { toolConnection } from "../server/tools.js";
import { failureLog, upgradeData } from "./convert.js";
import { UpgradeError } from "./errors.js";
import type { LiveServer } from "./live-server.js";
import { type Cluster, createCluster, type Origin, withScratchServer } from "./scratch-cluster.js";
import type { NodeFiles } from "./types.js";
import { type Worksite, work } from "./workers.js";
import type { Brief, Workspace } from "./workspace.js";

/** Uses up the empty cluster in the workspace. @returns how long pg_upgrade took @throws UpgradeError */
export async function rehearse(
  site: Worksite,
  space: Workspace,
  { node, server, origin, brief }: { node: NodeFiles; server: LiveServer; origin: Origin; brief: Brief },
): Promise<number> {
  const copy = { pgdata: join(space.root, "copy"), bindir: node.bindir };
  try {
    await createCluster(site, { ...copy, major: brief.from }, node, origin);
    await copySchema(site, server, { ...copy, superuser: origin.superuser });
  } catch (error) {
    // The statement that failed can contain a password.
    const message = `could not copy the schema for a rehearsal: ${describeError(error).split(/\s*Command was:/)[0]}`;
    throw new UpgradeError("pg-upgrade", message, "To upgrade without one, add --no-rehearsal.", { cause: error });
  }
  const old = { bindir: node.bindir, configFile: join(copy.pgdata, "postgresql.conf") };
  const startedMs = performance.now();
  await upgradeData(site, copy.pgdata, space, { ...brief, old, slots: [] }, failureLog(node.pgdata));
  return Math.round(performance.now() - startedMs);
}

/** Takes the way that pg_upgrade does, which keeps the versions of extensions and the list of large objects. */
async function copySchema(site: Worksite, server: LiveServer, copy: Cluster & { superuser: string }): Promise<void> {
  const file = join(site.root, "dump");
  const dump = (tool: string, database: string | null, args: readonly string[]) => {
    const { dsn, environment } = toolConnection(server.dsnOf(database), "pg_replica upgrade");
    const common = ["--binary-upgrade", "--no-password", "--lock-wait-timeout=30s", `--role=${copy.superuser}`];
    return work(site, copy.bindir, tool, [...common, `--dbname=${dsn}`, `--file=${file}`, ...args], { environment });
  };
  await withScratchServer(site, copy, [], async (connection) => {
    await dump("pg_dumpall", null, ["--roles-only", "--no-role-passwords", "--no-sync"]);
    await work(site, copy.bindir, "psql", [...connection, "-Xq", "-v", "ON_ERROR_STOP=1", "-f", file, "template1"]);
    for (const database of await server.databases()) {
      // Only pg_dump can leave out a database's own tablespace, and only pg_restore those of its relations.
      const omissions = ["--no-subscriptions", "--no-tablespaces"];
      await dump("pg_dump", database, ["--schema-only", "--format=custom", "--no-sync", ...omissions]);
      await work(site, copy.bindir, "pg_restore", [
        ...[...connection, "--create", "--exit-on-error", "--no-tablespaces"],
        ...(["template1", "postgres"].includes(database) ? ["--clean"] : []),
        ...[`--dbname=${database === "template1" ? "postgres" : "template1"}`, file],
      ]);
    }
  });
}
