/** `setup --restore`: makes the first node's database from a repository, and gives the new cluster the old one's configuration. */

import { existsSync, mkdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { findAgent } from "../../../cli/client/agent-client.js";
import { CliError, describeError, OutdatedTargetError } from "../../../cli/errors.js";
import { ProgressBar } from "../../../cli/output/progress.js";
import { shellCommand } from "../../../cli/output/shell.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { commands, turnOffCommands } from "../../../cli/setup/detach-copy.js";
import type { SetupFlags } from "../../../cli/setup/flags.js";
import type { Plan } from "../../../cli/setup/layout.js";
import { initialHba } from "../../../cli/setup/node-flags.js";
import { parseDocument, patchDocument } from "../../../control/config/input.js";
import { type ConfigDocument, nodeConfig } from "../../../control/state/config.js";
import { useLibpqOf } from "../../../postgres/client/libpq.js";
import { installBeforeFirstStart } from "../../../postgres/cluster-config/server-configuration.js";
import { writeNodeConfiguration } from "../../../postgres/config/settings.js";
import { readStartSettings } from "../../../postgres/config/start-settings.js";
import { changeSettings, changeSettingsFile, parseSettings } from "../../../postgres/formats/config-file.js";
import { parkingPlace } from "../../../postgres/replication/marker.js";
import { detachSubscriptionsSql } from "../../../postgres/replication/subscriptions.js";
import { stopOldCronJobsSql } from "../../../postgres/server/isolation.js";
import { removeTreeSync } from "../../../storage/deletion.js";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../../storage/durable-file.js";
import { secretsDirectory } from "../../../storage/secrets.js";
import { installNodeConfig, type Repository } from "../../backups/adapters/config-file.js";
import type { RepositoryFlags } from "../../backups/cli/settings.js";
import { readSettings } from "../../backups/cli/settings.js";
import { describePlan, type RestorePlan } from "../../backups/state/plan.js";
import type { RepositorySettings } from "../../backups/state/repository.js";
import { archiveCommand, isOwnCommand, restoreCommand } from "../../backups/state/shell-commands.js";
import { describeTarget, parseWish, type Wish } from "../../backups/state/target.js";
import { withRepository } from "../../backups/tasks/archive-files.js";
import { readContents } from "../../backups/tasks/contents.js";
import { readDatabases } from "../../backups/tasks/info.js";
import { requireSupported } from "../../backups/tasks/pgbackrest.js";
import { recordedSettings } from "../../backups/tasks/private-server.js";
import type { RestoredCopy } from "../../backups/tasks/recovery.js";
import { requireRoom } from "../../backups/tasks/restore.js";
import { makeRestoredCopy } from "../../backups/tasks/restored-copy.js";
import { disableSubscriptions } from "../tasks/subscriptions.js";
import { completePlan, planRoughly, requireBinaries } from "./plan.js";

declare module "../../../cli/setup/flags.js" {
  interface SetupFlags extends RepositoryFlags {
    readonly to?: string;
    readonly timeline?: number;
    readonly backup?: string;
    readonly replaceOriginal?: boolean;
    readonly withoutBackups?: boolean;
  }
}

/** It has the repository's secrets, so it is not part of the saved plan. */
export interface RestoreRequest extends Wish {
  readonly settings: RepositorySettings;
  /** True if the new cluster replaces the original, and false if it is a copy. */
  readonly continuesBackups: boolean;
}

/** What the new cluster must be told once it runs. */
interface RestoredConfig {
  readonly settings: RepositorySettings | null;
  readonly document: ConfigDocument;
}

const restoredConfigFile = `pg_replica/${secretsDirectory}/restored.json`;
/** These named the original node, its files and its place in the old cluster. */
const nodeSettings =
  /^(pg_replica\.(node_id|peers|bootstrap|site|tags|state_dir|advertise_dsn|replication_user|listen_addresses|required_standbys|reload_generation|\w+_(port|file))|port|(data|stats_temp)_directory|(hba|ident|external_pid)_file|unix_socket_directories|primary_(conninfo|slot_name)|synchron(ous_standby_names|ized_standby_slots)|recovery_min_apply_delay|ssl_(cert|key|ca)_file|archive_(mode|command|library))$/;

/** Returns null if this run restores nothing. @throws CliError */
export async function readRestoreRequest(
  flags: SetupFlags,
  plan: Plan,
  isFinal: boolean,
): Promise<RestoreRequest | null> {
  const settings = await readSettings(flags);
  if (flags.fromRepository && plan.role !== "standby")
    throw new CliError("bad-usage", "--from-repository requires --join", "For a first node, use --restore.");
  if (flags.restore !== true) {
    if (
      [settings ?? undefined, flags.to, flags.timeline, flags.backup, flags.replaceOriginal, flags.withoutBackups].some(
        (flag) => flag !== undefined,
      )
    )
      throw new CliError(
        "bad-usage",
        "--repo, --to, --timeline, --backup, --replace-original and --without-backups require --restore",
      );
    if (plan.restored !== true || isFinal) return null;
    throw new CliError("bad-usage", "an earlier run began a restore", "Repeat --restore and the repository's options.");
  }
  if (settings === null) throw new CliError("bad-usage", "--restore requires --repo");
  if (plan.restored !== true) {
    const hint = 'To take its cluster back in time, use "pg_replica restore".';
    throw new CliError("is-node", `this machine is already set up as node "${plan.nodeId}"`, hint);
  }
  const wish = parseWish(flags);
  if (isFinal) return null;
  if (flags.replaceOriginal !== true && flags.withoutBackups !== true) {
    throw new CliError(
      "bad-usage",
      "a restore needs to know whether the new cluster replaces the original",
      "For a copy or a rehearsal, add --without-backups. If the original will never run again, add --replace-original (backup.replaceOriginal in the Helm chart), and the new cluster continues its backups.",
    );
  }
  return { ...wish, settings, continuesBackups: flags.replaceOriginal === true };
}

/** Tells the operator what would be restored. Changes nothing. */
export function previewRestore(plan: Plan, request: RestoreRequest, terminal: Terminal): Promise<void> {
  return withRepository(request.settings, plan.pgdata, async (repository) => {
    const rough = await checkedPlan(repository, plan, request);
    if (!existsSync(join(plan.pgdata, "setup.unfinished"))) requireRoom(plan.pgdata, rough, "Choose another -D.");
    const { target, settings, continuesBackups } = request;
    const what = target.kind === "name" ? `look for ${describeTarget(target)}, and restore it` : describePlan(rough);
    terminal.note(`Setup will ${what}.`);
    terminal.note(
      continuesBackups
        ? `The new cluster will write to ${settings.location}, so the old one must never run again.`
        : "The new cluster is a copy. Its archiving, backups, hooks and subscriptions will be turned off.",
    );
  });
}

async function checkedPlan(repository: Repository, { bindir }: Plan, request: RestoreRequest): Promise<RestorePlan> {
  const rough = await planRoughly(repository, request, null, bindir);
  await requireBinaries(bindir, rough);
  await requireSupported(rough.major);
  const newest = (await readDatabases(repository)).at(-1);
  if (!request.continuesBackups || newest?.systemIdentifier === rough.systemIdentifier) return rough;
  const hint =
    'Use --without-backups instead of --replace-original, and afterwards run "pg_replica backup setup" with another --stanza.';
  throw new OutdatedTargetError("the target is from before a major upgrade, so its stanza cannot be continued", hint);
}

/** Leaves a stopped database in `directory` that `init` can adopt. Continues an interrupted run. */
export function restoreDatabase(
  plan: Plan,
  directory: string,
  request: RestoreRequest,
  terminal: Terminal,
): Promise<void> {
  const { bindir, pgdata, nodeId } = plan;
  useLibpqOf(bindir);
  return withRepository(request.settings, pgdata, async (repository) => {
    const places = { directory, tablespaces: null, bindir };
    const chosen = await completePlan(repository, request, await checkedPlan(repository, plan, request), places);
    const all = await readContents(repository);
    const clusterId = all.branches.find(({ timeline }) => timeline >= chosen.timeline)?.writer;
    // The newest configuration may be that of a rehearsal.
    const { catalog } = all.branches.at(-1)?.rival === undefined ? all : await readContents(repository, { clusterId });
    const document = newDocument(catalog?.document ?? {}, request, chosen.major, terminal);
    const bar = new ProgressBar(terminal);
    const disabled: string[] = [];
    const { lastCommitAt, warnings } = await makeRestoredCopy(repository, chosen, {
      ...places,
      willArchive: request.continuesBackups,
      onProgress: (step, progress) => bar.update(step, progress),
      async change(copy) {
        await forgetOldCluster(copy);
        // Even the whole archive may lack the last commits that the original has confirmed to a publisher.
        if (request.continuesBackups) disabled.push(...(await disableSubscriptions(copy)));
        else await detachCopy(copy, chosen.major);
      },
    }).finally(() => bar.end());
    for (const warning of [...warnings, ...disabled]) terminal.note(`warning: ${warning}`);
    if (lastCommitAt !== null) terminal.note(`the last restored commit was at ${lastCommitAt}`);
    await configure(plan, directory);
    const server = { pgdata: directory, bindir, configFile: join(directory, "postgresql.conf") };
    await installBeforeFirstStart(server, nodeConfig(document, nodeId));
    if (!request.continuesBackups)
      await turnOffCommands({ ...server, settings: (await readStartSettings(server)).values }, terminal);
    const settings = request.continuesBackups ? request.settings : null;
    mkdirSync(dirname(join(directory, restoredConfigFile)), { recursive: true, mode: 0o700 });
    await installNodeConfig(settings, plan, directory);
    replaceFileDurably(
      join(directory, restoredConfigFile),
      JSON.stringify({ settings, document } satisfies RestoredConfig),
    );
  });
}

async function databasesWith(extension: string, copy: RestoredCopy): Promise<string[]> {
  const sql = "SELECT datname AS name FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
  const names: string[] = [];
  for (const { name } of await copy.query<{ name: string }>(sql)) {
    const installed = await copy.query("SELECT FROM pg_extension WHERE extname = $1", [extension], name);
    if (installed.length > 0) names.push(name);
  }
  return names;
}

async function detachCopy(copy: RestoredCopy, major: number): Promise<void> {
  await copy.query(detachSubscriptionsSql(major));
  for (const name of await databasesWith("pg_cron", copy)) await copy.query(stopOldCronJobsSql, [], name);
}

/** The old cluster's marker would outrank the new cluster's tokens. Dropping the extension would lose what depends on it. */
async function forgetOldCluster(copy: RestoredCopy): Promise<void> {
  for (const name of await databasesWith("pg_replica", copy))
    await copy.query("COMMENT ON FUNCTION pg_replica._mark(text) IS NULL", [], name);
  await copy.query(`DELETE FROM ${parkingPlace}`);
}

/** Leaves out the declared logical slots. A new slot would hide from its consumer the changes that it had not read. */
export function withoutLogicalSlots(document: ConfigDocument, terminal: Terminal): ConfigDocument {
  const lost = Object.entries(document.slots ?? {}).flatMap(([name, slot]) => {
    if (slot.type !== "logical") return [];
    const assignments = Object.entries(slot).map(([key, value]) => `slots.${name}.${key}=${value}`);
    const command = shellCommand(["pg_replica", "config", "set", ...assignments]);
    terminal.note(`warning: replication slot "${name}" is lost; resynchronize its consumer, and run: ${command}`);
    return [[name, null]];
  });
  return lost.length === 0 ? document : patchDocument(document, { slots: Object.fromEntries(lost) });
}

/** One node cannot satisfy rules about standbys and sites. */
function newDocument(stored: unknown, request: RestoreRequest, major: number, terminal: Terminal): ConfigDocument {
  const { quorum, sites, ...document } = withoutLogicalSlots(parseDocument(stored), terminal);
  for (const [section, rules] of Object.entries({ quorum, sites })) {
    const assignments = Object.entries(rules ?? {}).map(([name, value]) => `${section}.${name}=${value}`);
    if (assignments.length > 0)
      terminal.note(`warning: when all nodes have joined, run "pg_replica config set ${assignments.join(" ")}"`);
  }
  const { stanza } = request.settings;
  const restores = isOwnCommand(document.postgresql?.parameters?.restore_command ?? "") && major >= 14;
  // A copy's commands would act on the original's archive, addresses and services.
  const noCommands = Object.fromEntries(["archive_mode", ...Object.keys(commands)].map((name) => [name, null]));
  const parameters = request.continuesBackups
    ? {
        archive_mode: "on",
        archive_command: archiveCommand(stanza),
        restore_command: restores ? restoreCommand(stanza) : null,
      }
    : { ...noCommands, archive_mode: "off" };
  const nodes = Object.fromEntries(Object.keys(document.nodes ?? {}).map((name) => [name, { parameters: noCommands }]));
  const patched = patchDocument(document, { postgresql: { parameters }, ...(!request.continuesBackups && { nodes }) });
  // Without the empty lists, the cluster would inherit rules that were removed after the backup.
  return document.postgresql
    ? { ...patched, postgresql: { pg_hba: [], pg_ident: [], ...patched.postgresql } }
    : patched;
}

/** A backup that was taken with pgBackRest alone lacks any configuration files outside the data directory. */
async function configure({ bindir, port }: Plan, directory: string): Promise<void> {
  for (const name of ["pg_replica", "pg_replica.cluster.conf", "pg_replica.cluster.state"])
    removeTreeSync(join(directory, name), "own");
  const {
    max_replication_slots: _,
    max_active_replication_origins: __,
    ...limits
  }: Record<string, string> = await recordedSettings(directory, bindir);
  // A replay with the user's libraries records no workers, but the agent is one.
  if (limits.max_worker_processes === "0") delete limits.max_worker_processes;
  const defaults = { "postgresql.conf": changeSettings("", limits), "pg_hba.conf": initialHba, "pg_ident.conf": "" };
  for (const [name, text] of Object.entries(defaults)) {
    if (!existsSync(join(directory, name))) replaceFileDurably(join(directory, name), text);
  }
  forgetNodeSettings(directory);
  writeNodeConfiguration(directory, { port: String(port) });
}

/** Revocation lists stay, because the new cluster may trust the same CA. `setup` turns off those that do not fit. */
export function forgetNodeSettings(directory: string): void {
  for (const path of ["postgresql.conf", "postgresql.auto.conf", "pg_replica.conf"].map((name) =>
    join(directory, name),
  )) {
    const names = [...parseSettings(readFileIfThere(path) ?? "").keys()].filter((name) => nodeSettings.test(name));
    if (names.length > 0) changeSettingsFile(path, Object.fromEntries(names.map((name) => [name, null])));
  }
}

/** Runs once the node is the primary. The schedule then takes a full backup. */
export async function applyRestoredConfig({ pgdata }: Pick<Plan, "pgdata">, terminal: Terminal): Promise<void> {
  const path = join(pgdata, restoredConfigFile);
  const text = readFileIfThere(path);
  if (text === null) return;
  const { settings, document }: RestoredConfig = JSON.parse(text);
  const agent = await findAgent({ pgdata });
  // The repository comes last, so that the configuration in it is not replaced with an empty one.
  await agent.call("configChange", { document }).catch((error: unknown) => {
    if (!(error instanceof CliError) || error.code !== "invalid-config") throw error;
    const saved = join(dirname(path), "restored-configuration.json");
    replaceFileDurably(saved, JSON.stringify(document, null, 2));
    terminal.note(`warning: correct "${saved}" and run "pg_replica config apply" on it: ${describeError(error)}`);
  });
  if (settings !== null) await agent.call("setRepository", { settings });
  removeFileDurably(path);
}
