/** Creates or adopts the data directory with `init` or `join`. Every step can be repeated after an interruption. */

import { spawnSync } from "node:child_process";
import { existsSync, readdirSync, renameSync, rmdirSync, unlinkSync } from "node:fs";
import { join, resolve } from "node:path";
import { credentialsDirectory, readClusterFacts } from "../../agent/adapters/provisioning/files.js";
import type { ClusterFacts, InheritedConfig } from "../../agent/requests/provisioning-messages.js";
import { withConnection } from "../../postgres/client/connection.js";
import { findPassword } from "../../postgres/client/conninfo.js";
import { startSizing, stopSizing } from "../../postgres/config/memory-sizing.js";
import { replaceMissingIncludes } from "../../postgres/config/missing-includes.js";
import { readSetting, writeIncludedSettings } from "../../postgres/config/settings.js";
import { changeSettings, editRawFile } from "../../postgres/formats/config-file.js";
import { lostWithState } from "../../postgres/prepare/consent.js";
import { isHalfClone } from "../../postgres/prepare/state.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { fsyncDirectory, replaceFileDurably } from "../../storage/durable-file.js";
import { migrateNode } from "../../storage/migration/migrate.js";
import { findAgent, readView } from "../client/agent-client.js";
import { CliError, describeError, exitCodes } from "../errors.js";
import { runInit } from "../node/init.js";
import { runJoin } from "../node/join.js";
import { holdsServer } from "../node/preconditions.js";
import type { Terminal } from "../output/terminal.js";
import type { Plan } from "./layout.js";
import { credentialFlags, initialHba, nodeFlags, withReplicationRules } from "./node-flags.js";
import { loadSetupRestore } from "./restore.js";
import { obsoleteLists, requireLists } from "./revocation.js";
import { isMovingWal, moveWal } from "./wal-directory.js";

/** Long enough for a failover to finish. */
const joinRetrySeconds = 30;

export interface DataSource {
  readonly maxRate?: number | undefined;
  readonly allowOtherArchitecture?: boolean | undefined;
  /** For a standby. */
  readonly fromRepository?: boolean | undefined;
  /** For a first node. */
  readonly restore?: object | null;
  /** For a first node that adopts a database; see `NodeFlags`. */
  readonly hasNoFormerClients?: boolean;
  readonly superuserDsn?: string;
}

export async function createDataDirectory(plan: Plan, source: DataSource, terminal: Terminal): Promise<void> {
  const cluster = await readClusterFacts();
  if (plan.waldir !== undefined && isMovingWal(plan.pgdata)) await moveWal(plan.pgdata, plan.waldir);
  if (plan.role === "standby") await joinCluster(plan, cluster, source, terminal);
  else if (plan.role === "follower") await cloneUpstream(plan, cluster, source, terminal);
  else if (plan.adopt) await adopt(plan, cluster, source, terminal);
  else if (source.restore) await restore(plan, cluster, source.restore, terminal);
  else await initialize(plan, cluster, terminal);
  const hbaFile = resolve(plan.pgdata, await readSetting({ ...plan, name: "hba_file" }));
  editRawFile(hbaFile, (hba) => withReplicationRules(hba ?? "", cluster.replicationUser));
  if (plan.waldir !== undefined) await moveWal(plan.pgdata, plan.waldir);
}

async function adopt(plan: Plan, cluster: ClusterFacts, source: DataSource, terminal: Terminal): Promise<void> {
  const { hasNoFormerClients = false, superuserDsn } = source;
  await runInit({ ...nodeFlags(plan, cluster, await obsoleteLists(plan)), hasNoFormerClients, superuserDsn }, terminal);
}

/** Works in a subdirectory, so that a second attempt never has to delete anything but its own unfinished files. */
async function initialize(plan: Plan, cluster: ClusterFacts, terminal: Terminal): Promise<void> {
  const { pgdata } = plan;
  const unfinished = join(pgdata, "setup.unfinished");
  const finished = join(pgdata, "setup.finished");
  if (!hasDatabase(pgdata)) {
    const flags = nodeFlags({ ...plan, pgdata: unfinished }, cluster);
    const pwfile = join(credentialsDirectory, "initdb.password");
    removeTreeSync(unfinished, "own", { maxRetries: 5 });
    replaceFileDurably(pwfile, `${findPassword(flags.advertiseDsn ?? "")}\n`);
    const ignoreProgress = () => undefined;
    await runInit({ ...flags, pwfile, initdb: plan.initdb }, terminal, ignoreProgress).finally(() =>
      unlinkSync(pwfile),
    );
    if (plan.memorySizing !== false) await startSizing(unfinished);
    replaceFileDurably(join(unfinished, "pg_hba.conf"), initialHba);
    renameSync(unfinished, finished);
    fsyncDirectory(pgdata);
  }
  moveUp(pgdata);
}

/** Uses the same subdirectories. The unfinished one is kept, so that another attempt fetches only what is missing. */
async function restore(plan: Plan, cluster: ClusterFacts, request: object, terminal: Terminal): Promise<void> {
  const { pgdata } = plan;
  const unfinished = join(pgdata, "setup.unfinished");
  await (await loadSetupRestore())?.restoreDatabase(plan, unfinished, request, terminal);
  const restored = { ...plan, pgdata: unfinished };
  const emptied = await obsoleteLists(restored);
  for (const name of Object.keys(emptied))
    terminal.note(`warning: turned off ${name}, because this machine has no current list for the new cluster's CA`);
  await runInit(nodeFlags(restored, cluster, emptied), terminal);
  renameSync(unfinished, join(pgdata, "setup.finished"));
  fsyncDirectory(pgdata);
  moveUp(pgdata);
}

function moveUp(pgdata: string): void {
  const finished = join(pgdata, "setup.finished");
  if (!existsSync(finished)) return;
  for (const name of readdirSync(finished)) renameSync(join(finished, name), join(pgdata, name));
  rmdirSync(finished);
  fsyncDirectory(pgdata);
}

/** True once `initialize` has produced a database, which contains the generated passwords. */
export function hasDatabase(pgdata: string): boolean {
  return holdsServer(pgdata) || existsSync(join(pgdata, "setup.finished"));
}

async function joinCluster(
  plan: Plan,
  cluster: ClusterFacts,
  { maxRate, fromRepository = false, allowOtherArchitecture }: DataSource,
  terminal: Terminal,
) {
  const { from, inherited, primaryDsn } = await askCluster(cluster);
  const options = {
    from,
    fromRepository,
    allowOtherArchitecture,
    wait: joinRetrySeconds,
    ...(maxRate === undefined ? {} : { maxRate }),
  };
  if (plan.adopt) {
    await runJoin({ ...nodeFlags(plan, cluster, await obsoleteLists(plan)), ...options }, terminal);
    return;
  }
  requireLists(plan, inherited);
  await requireLocales(primaryDsn);
  const { pgdata } = plan;
  const main = join(pgdata, "postgresql.conf");
  const afterClone = () => completeClone(plan, inherited, terminal);
  await migrateNode({ stateDir: join(pgdata, "pg_replica") });
  if (holdsServer(pgdata) && !isHalfClone(pgdata)) {
    // An earlier run finished the clone. join adopts it, and expects it to have a configuration and its own port.
    await afterClone();
    writeIncludedSettings({ port: String(plan.port) }, main);
  } else removeLoneLock(pgdata);
  await runJoin({ ...nodeFlags(plan, cluster, inherited.nodeSettings), ...options, afterClone }, terminal);
}

async function cloneUpstream(plan: Plan, cluster: ClusterFacts, source: DataSource, terminal: Terminal) {
  if (cluster.upstream === undefined)
    throw new CliError(
      "bad-usage",
      "this machine has no credentials from an upstream",
      "Add --follow with a new token.",
    );
  const { dsn, inherited } = cluster.upstream;
  requireLists(plan, inherited);
  await requireLocales(dsn);
  if (!holdsServer(plan.pgdata)) removeLoneLock(plan.pgdata);
  const options = {
    upstream: dsn,
    afterClone: () => completeClone(plan, inherited, terminal),
    allowOtherArchitecture: source.allowOtherArchitecture,
    ...(source.maxRate && { maxRate: source.maxRate }),
  };
  await runInit({ ...nodeFlags(plan, cluster, inherited.nodeSettings), ...options }, terminal);
}

async function completeClone(
  { pgdata, memorySizing }: Plan,
  inherited: InheritedConfig,
  terminal: Terminal,
): Promise<void> {
  const main = join(pgdata, "postgresql.conf");
  if (!existsSync(main)) replaceFileDurably(main, changeSettings("", inherited.serverSettings));
  for (const path of await replaceMissingIncludes(pgdata, inherited.serverSettings))
    terminal.note(
      `warning: "${path}" does not exist here, so this node does not include it; instead it has what the primary now reads from outside its data directory, except the settings for certificates, files and addresses`,
    );
  if (inherited.hba !== null) replaceFileDurably(join(pgdata, "pg_hba.conf"), inherited.hba);
  if (inherited.ident !== null) replaceFileDurably(join(pgdata, "pg_ident.conf"), inherited.ident);
  if (memorySizing === false) stopSizing(pgdata);
}

/** An earlier run may have stopped after creating only its lock file. */
function removeLoneLock(pgdata: string): void {
  const state = join(pgdata, "pg_replica");
  if (isHalfClone(pgdata) || existsSync(join(state, "meta")) || lostWithState(state).length > 0) return;
  removeTreeSync(state, "own");
}

/** Any member forwards the request to the primary or standby leader. */
async function askCluster({ peers }: ClusterFacts) {
  const problems: string[] = [];
  for (const { address } of peers) {
    try {
      const agent = await findAgent({ host: address, ...credentialFlags });
      const { members, standbyCluster, ...view } = await readView(agent);
      const primary = standbyCluster?.leader ?? view.primary;
      if (primary === null) throw new Error(`${address} knows no primary`);
      const inherited = await agent.call("inheritedConfig", { node: primary });
      return { from: address, inherited, primaryDsn: members.findLast(({ name }) => name === primary)?.dsn ?? "" };
    } catch (error) {
      problems.push(describeError(error));
    }
  }
  const message = `could not reach the primary: ${problems.join("; ")}`;
  throw new CliError("no-primary", message, "Run setup again when the cluster has a primary.", exitCodes.failed);
}

const localesSql = `
SELECT datcollate::text AS name FROM pg_catalog.pg_database
UNION SELECT datctype::text FROM pg_catalog.pg_database
UNION SELECT reset_val FROM pg_catalog.pg_settings WHERE name IN ('lc_messages', 'lc_monetary', 'lc_numeric', 'lc_time')`;

/**
 * A database refuses every connection if its locale is missing. A primary that cannot be asked is left for the clone to report.
 * @throws CliError
 */
async function requireLocales(primaryDsn: string): Promise<void> {
  const options = { application_name: "pg_replica setup", query_timeout: 10_000 };
  const rows = await withConnection(primaryDsn, options, (client) => client.query<{ name: string }>(localesSql)).then(
    (result) => result.rows,
    () => [],
  );
  const missing = rows.flatMap(({ name }) => (name === "" || hasLocale(name) ? [] : [`"${name}"`]));
  if (missing.length === 0) return;
  throw new CliError(
    "no-locale",
    `the cluster's database needs locale ${missing.join(" and ")}, which this machine lacks`,
    'Install it and try again. On Debian, run "dpkg-reconfigure locales" or install locales-all.',
  );
}

/** The program accepts every spelling that the C library does. If it is missing, nothing is known. */
function hasLocale(name: string): boolean {
  const { stderr } = spawnSync("locale", [], { encoding: "utf8", env: { PATH: process.env.PATH, LC_ALL: name } });
  return !/Cannot set LC_ALL/.test(stderr ?? "");
}
