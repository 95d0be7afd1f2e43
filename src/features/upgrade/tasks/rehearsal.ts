/**
 * Upgrades a copy of the schema, and a standby of that copy, with the code of the real run.
 * `pg_upgrade --check` misses whatever fails only when the schema is
 * restored, and the time that pg_upgrade takes depends on the schema, not on the rows.
 */
import { copyFileSync, mkdirSync, statSync } from "node:fs";
import { cp, mkdir, readdir, rename, symlink } from "node:fs/promises";
import { join } from "node:path";
import pg from "pg";
import { describeError } from "../../../control/errors.js";
import { createStandbySignal } from "../../../postgres/config/standby-signal.js";
import { toolConnection } from "../../../postgres/server/tools.js";
import { readBytes } from "../../../storage/limited-read.js";
import { Queue } from "../../../storage/queue.js";
import { convertPrimary, failureLog } from "./convert.js";
import { UpgradeError } from "./errors.js";
import { listTree, unhurried } from "./files.js";
import { inJobs } from "./jobs.js";
import type { LiveServer } from "./live-server.js";
import { parallelJobs } from "./pg-upgrade.js";
import { type Cluster, createCluster, type Origin, tryStart, withScratchServer } from "./scratch-cluster.js";
import { fromHex, inHex, runStatements } from "./single-user.js";
import { createSlotSql } from "./slots.js";
import { stageStandby } from "./standby.js";
import type { NodeFiles } from "./types.js";
import { runUpgradeTool, sessionEnvironment, type ToolContext } from "./workers.js";
import { type UpgradeSpec, Workspace } from "./workspace.js";

/** Uses up the empty cluster in the workspace. @returns how long the primary's and the standby's parts took @throws UpgradeError */
export async function rehearse(
  context: ToolContext,
  space: Workspace,
  { node, server, origin, spec }: { node: NodeFiles; server: LiveServer; origin: Origin; spec: UpgradeSpec },
): Promise<number> {
  const { superuser } = origin;
  const copy = { pgdata: join(space.root, "copy"), bindir: node.bindir, major: spec.from, superuser };
  const standby = { ...copy, pgdata: join(space.root, "standby") };
  try {
    await createCluster(context, copy, node, origin);
    await createTablespaces(context, server, copy);
    await copySchema(context, server, copy);
    for (const slot of spec.slots)
      await runStatements(context, copy, slot.database, [createSlotSql(slot)], ["fsync=off"]);
    await cloneCluster(context, copy, standby);
    createStandbySignal(standby.pgdata);
    await withScratchServer(context, standby, ["hot_standby=off"], async () => undefined);
  } catch (error) {
    // The statement that failed can contain a password.
    const message = `could not copy the schema for a rehearsal: ${describeError(error).split(/\s*Command was:/)[0]}`;
    throw new UpgradeError("pg-upgrade", message, "To upgrade without one, add --no-rehearsal.", { cause: error });
  }
  const { data, parcel } = await createWorkspace(copy, spec);
  await createWorkspace(standby, spec);
  await rename(space.data, data);
  const jobOf = ({ pgdata }: Cluster) => ({
    pgdata,
    staging: `${pgdata}.new`,
    isRehearsal: true,
    signal: context.signal,
  });
  const startedMs = performance.now();
  const { systemIdentifier, carriedSlots } = await convertPrimary({
    ...jobOf(copy),
    timeline: 1,
    droppedSlots: [],
    logFile: failureLog(node.pgdata),
  });
  const fetch = (part: number) => readBytes(join(parcel, String(part)));
  await stageStandby({ ...jobOf(standby), systemIdentifier, fetch, knownSlots: carriedSlots });
  const tookMs = Math.round(performance.now() - startedMs);
  const staged = { pgdata: jobOf(standby).staging, bindir: spec.bindir, major: spec.to, superuser };
  await cp(join(jobOf(copy).staging, "postgresql.conf"), join(staged.pgdata, "postgresql.conf"));
  await tryStart(context, staged, node, false);
  return tookMs;
}

async function createWorkspace({ pgdata, bindir }: Cluster, spec: UpgradeSpec): Promise<Workspace> {
  const space = new Workspace(pgdata);
  await space.create();
  space.writeSpec({ ...spec, old: { bindir, configFile: join(pgdata, "postgresql.conf") } });
  return space;
}

/** Gives the copy the server's tablespaces, in directories of the workspace. */
async function createTablespaces(context: ToolContext, server: LiveServer, copy: Cluster): Promise<void> {
  const sql = `SELECT oid, ${inHex("spcname::text")} AS name FROM pg_tablespace WHERE spcname NOT IN ('pg_default', 'pg_global')`;
  const { rows } = await server.session(null, (client) => client.query<{ oid: number; name: string }>(sql));
  const statements: string[] = [];
  for (const { oid, name } of rows) {
    const location = join(`${copy.pgdata}.spaces`, String(oid));
    await mkdir(location, { recursive: true, mode: 0o700 });
    // An identifier cannot be given in hexadecimal, which keeps its bytes in any encoding.
    statements.push(
      `CREATE TABLESPACE pg_unnamed LOCATION ${pg.escapeLiteral(location)}`,
      `UPDATE pg_tablespace SET spcname = ${fromHex(name)} WHERE spcname = 'pg_unnamed'`,
    );
  }
  if (rows.length > 0)
    await runStatements(context, copy, "template1", statements, ["fsync=off", "allow_system_table_mods=on"]);
}

/** Copies a stopped cluster without its slots, and gives the clone tablespaces of its own. */
async function cloneCluster({ signal }: ToolContext, source: Cluster, clone: Cluster): Promise<void> {
  // This takes a fraction of the time that fs.cp() needs for many small files.
  const copyTree = async (from: string, to: string) => {
    const { directories, files } = listTree(from);
    const isCopied = (path: string) => !path.startsWith("pg_replslot/");
    const { mode } = statSync(from);
    for (const path of ["", ...directories.filter(isCopied)]) mkdirSync(join(to, path), { recursive: true, mode });
    for await (const path of unhurried(files.filter(isCopied))) {
      signal?.throwIfAborted();
      copyFileSync(join(from, path), join(to, path));
    }
  };
  await copyTree(source.pgdata, clone.pgdata);
  for (const oid of await readdir(join(source.pgdata, "pg_tblspc"))) {
    const location = join(`${clone.pgdata}.spaces`, oid);
    await copyTree(join(source.pgdata, "pg_tblspc", oid), location);
    await symlink(location, join(clone.pgdata, "pg_tblspc", oid));
  }
}

/**
 * Takes the way that pg_upgrade does, which keeps the versions of extensions and the list of large objects. The copied
 * subscriptions never connect, because no scratch server has background workers.
 */
async function copySchema(
  context: ToolContext,
  server: LiveServer,
  copy: Cluster & { superuser: string; major: number },
): Promise<void> {
  const session = { environment: sessionEnvironment(copy.major) };
  // The sessions of `server` log in with these too.
  const libpq = Object.fromEntries(Object.entries(process.env).filter(([name]) => /^PG[A-Z]/.test(name)));
  // One dump runs at a time, because it locks every table of its database, and the live server's lock table is limited.
  const dumps = new Queue();
  const dump = (tool: string, database: string | null, file: string, args: readonly string[]) => {
    const { dsn, environment: password } = toolConnection(server.dsnOf(database), "pg_replica upgrade");
    const environment = { ...libpq, ...password, ...session.environment };
    const common = ["--binary-upgrade", "--no-password", "--lock-wait-timeout=30s", `--role=${copy.superuser}`];
    const all = [...common, `--dbname=${dsn}`, `--file=${file}`, "--no-sync", ...args];
    return dumps.run(() => runUpgradeTool(context, copy.bindir, tool, all, { environment }));
  };
  await withScratchServer(context, copy, [], async (connection) => {
    const roles = join(context.root, "roles");
    await dump("pg_dumpall", null, roles, ["--roles-only", "--no-role-passwords"]);
    await runUpgradeTool(
      context,
      copy.bindir,
      "psql",
      [...connection, "-Xq", "-v", "ON_ERROR_STOP=1", "-f", roles, "template1"],
      session,
    );
    const copyDatabase = async (database: string, job: number) => {
      const file = join(context.root, `dump${job}`);
      await dump("pg_dump", database, file, ["--schema-only", "--format=custom"]);
      const args = [
        ...connection,
        "--create",
        "--exit-on-error",
        ...(["template1", "postgres"].includes(database) ? ["--clean"] : []),
        `--dbname=${database === "template1" ? "postgres" : "template1"}`,
        file,
      ];
      await runUpgradeTool(context, copy.bindir, "pg_restore", args, session);
    };
    const databases = await server.databases();
    // The other restores log in to template1, so it cannot be replaced beside them.
    if (databases.includes("template1")) await copyDatabase("template1", 0);
    const others = databases.filter((database) => database !== "template1");
    await inJobs(others, parallelJobs, copyDatabase);
  });
}
