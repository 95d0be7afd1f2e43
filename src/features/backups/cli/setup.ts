/** `backup setup` and `backup disable`. Both can be repeated after an interruption. */

import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { type AgentClient, readInformedView } from "../../../cli/client/agent-client.js";
import { warnOfCommits } from "../../../cli/client/preflight.js";
import { CliError, exitCodes } from "../../../cli/errors.js";
import { runRestart } from "../../../cli/manage/restart.js";
import { agentOf, type ChangeFlags, changeOf } from "../../../cli/options/options.js";
import { printable } from "../../../cli/output/formats.js";
import { isAgreed, type Terminal } from "../../../cli/output/terminal.js";
import { isAgentAlive } from "../../../control/diagnosis/outlook.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { allInOrder } from "../adapters/all-in-order.js";
import type { ArchiveSettings, Survey } from "../agent/access.js";
import { defaultArchiveTimeout } from "../state/kept-settings.js";
import { defaultDays, defaultPolicy } from "../state/policy.js";
import type { RepositorySettings } from "../state/repository.js";
import {
  archiveCommand,
  isOwnCommand,
  restoreCommand,
  withOwnCommand,
  withoutOwnCommand,
} from "../state/shell-commands.js";
import type { BackupsView } from "../state/view-types.js";
import { requireApplied } from "./applied.js";
import { untilAnswered } from "./ask.js";
import { takeFirstBackup } from "./jobs.js";
import { type RepositoryFlags, readSettings, requireEncryptionChoice } from "./settings.js";

export interface BackupSetupFlags extends ChangeFlags, RepositoryFlags {
  readonly replaceArchiveCommand?: boolean;
  readonly replaceOriginal?: boolean;
  readonly encryption: boolean;
  readonly restart: boolean;
  readonly wait: boolean;
}

type Found = ReadonlyMap<string, ArchiveSettings>;
type Parameters = Readonly<Record<string, string>>;

const restartLimitMs = 300_000;

/** Returns false if the backups were already set up in this way. */
export async function runBackupSetup(flags: BackupSetupFlags, terminal: Terminal): Promise<boolean> {
  const settings = await readSettings(flags);
  if (settings === null) throw new CliError("bad-usage", "backup setup requires --repo");
  const agent = await agentOf(flags);
  const view = await readInformedView(agent);
  const isInUse = view.backups?.location === settings.location && view.backups.stanza === settings.stanza;
  const { nodes, absent } = dataNodes(view, isInUse);
  const settingsInUse = isInUse ? await agent.call("getRepository") : null;
  requireEncryptionChoice(settings, settingsInUse, !flags.encryption);
  const inspect = (node: string) => untilAnswered((ticket) => agent.call("inspectArchiving", { node, ticket }));
  const found: Found = new Map(await allInOrder(nodes.map(async (node) => [node, await inspect(node)] as const)));
  const replaced = requireReplaceable(found, flags);
  const major = (await untilAnswered(() => agent.call("nodeView", { node: nodes[0] }))).self.serverVersionNum ?? 0;
  const { document } = await agent.call("configGet");
  const present = document.postgresql?.parameters ?? {};
  const parameters = chooseParameters(settings, found, present, Math.floor(major / 10_000));
  // backup.keep stays unset, because setting it is the consent to remove backups that pg_replica did not take.
  const { keep: _, ...schedule } = defaultPolicy;
  const patch = { postgresql: { parameters }, backup: { ...schedule, ...document.backup } };
  const overriding = Object.entries(document.nodes ?? {}).find(([, own]) =>
    Object.keys(own.parameters ?? {}).some((name) => /^archive_(mode|command|library)$/.test(name)),
  );
  if (overriding !== undefined) {
    const hint = `Remove them with "pg_replica config unset --node ${overriding[0]}".`;
    throw new CliError("has-archive", `node "${overriding[0]}" has archive parameters of its own`, hint);
  }
  const [preview, survey] = await allInOrder([
    untilAnswered(() => agent.call("configChange", { patch, dry_run: true })),
    surveyOn(agent, settings, nodes, terminal),
  ]);
  const before = view.backups?.lastBackup?.label;
  const hasBackup = isInUse && view.backups?.recoverable !== null && canRestore(survey, before);
  const changed =
    !hasBackup ||
    preview.changed ||
    !isDeepStrictEqual(settingsInUse, settings) ||
    (flags.restart && (await needsRestart(agent, nodes)));

  const restarts =
    "archive_mode" in parameters &&
    flags.restart &&
    [...found.values()].some((settings) => settings.archive_mode.state !== "own");
  // The restart gives these warnings too, but only after the question.
  if (restarts && (flags.yes !== true || flags.dryRun === true)) {
    const [primary = "", ...standbys] = nodes;
    const last = standbys.length === 0 ? { stopped: [primary] } : { successor: null };
    warnOfCommits(view, terminal, ...standbys.map((name) => ({ stopped: [name] })), last);
  }
  const changes = [
    `keep backups and WAL in ${settings.location}`,
    ...(isInUse || view.backups === undefined ? [] : [fateOfPresentRepository(view.backups, settings)]),
    ...(isInUse ? [] : fateOfBackups(survey, document.backup?.keep)),
    ...absent.map((node) => `give ${node} the settings when it returns, without trying them there`),
    ...(replaced.length > 0 ? [`stop the present archiving on ${replaced.join(", ")}`] : []),
    ...(restarts ? ["restart every server in turn for archive_mode, which briefly interrupts writes"] : []),
  ];
  if (!(await isAgreed(terminal, changes.join("; "), changeOf(flags)))) return changed;
  await proveShared(agent, settings, nodes, isInUse || flags.replaceOriginal ? null : view.clusterId);
  terminal.print(`${nodes.join(", ")} can read and write the same repository`);
  await agent.call("setRepository", { settings });
  await requireApplied(agent, await untilAnswered(() => agent.call("configChange", { patch })), absent);
  if (await needsRestart(agent, nodes)) {
    if (!flags.restart) {
      terminal.print('backups begin after "pg_replica restart --rolling --pending"');
      return changed;
    }
    const order = { node: null, rolling: true, pendingOnly: true, inPlace: false, candidate: null };
    await runRestart(agent, { ...order, yes: true, dryRun: false, deadlineMs: restartLimitMs }, terminal);
  }
  // The schedule takes the first backup in a new repository, but does not know that one in use has been emptied.
  if (!hasBackup && (flags.wait || isInUse)) await takeFirstBackup(agent, before, flags.wait ? terminal : null);
  if (hasBackup || !flags.wait) terminal.print('backups are set up; "pg_replica backup list" shows them');
  return changed;
}

function canRestore({ backups, recoverable }: Survey, label: string | undefined): boolean {
  const backup = backups.find((backup) => backup.label === label);
  return backup !== undefined && recoverable.some(({ timeline }) => timeline >= backup.timeline);
}

/** Shows each node's cautions, and returns what the first node sees. */
async function surveyOn(
  agent: AgentClient,
  settings: RepositorySettings,
  nodes: readonly string[],
  terminal: Terminal,
): Promise<Survey> {
  const surveyNode = async (node: string) => {
    const survey = await untilAnswered((ticket) => agent.call("surveyRepository", { node, settings, ticket }));
    for (const caution of survey.cautions) terminal.note(printable(`warning: on ${node}, ${caution}`));
    return survey;
  };
  // Each node makes several connections, and an SFTP server limits those.
  const width = settings.options["repo1-type"] === "sftp" ? 1 : nodes.length;
  const surveys: Survey[] = [];
  for (const left = [...nodes]; left.length > 0;)
    surveys.push(...(await allInOrder(left.splice(0, width).map(surveyNode))));
  return surveys[0] as Survey;
}

/** The cluster restores only from the repository that it uses. */
function fateOfPresentRepository({ location, stanza }: BackupsView, next: RepositorySettings): string {
  const present = location === next.location ? `stanza "${stanza}"` : location;
  return `stop using ${present}, after which "restore --to" cannot reach the times that only it holds (its files stay, for "restore --into" or "setup --restore" with --repo and its present options)`;
}

/** For a repository that is new to the cluster. @throws CliError */
function fateOfBackups({ backups, foreign }: Survey, keep: string | undefined): string[] {
  // A stored configuration may hold the default although no operator chose it, so that value is no consent.
  if (foreign > 0 && keep === defaultPolicy.keep) {
    const message = `backup.keep=${keep} would remove backups in this repository that pg_replica did not take`;
    const hint = 'Run "pg_replica config unset backup.keep" first. They then stay until you set it again.';
    throw new CliError("has-archive", message, hint);
  }
  const spared = keep === undefined ? foreign : 0;
  const limit =
    keep === undefined ? `${defaultPolicy.keep} full backups and ${defaultDays.amount} days` : `backup.keep=${keep}`;
  return [
    ...(backups.length > spared ? [`remove the backups there beyond ${limit}`] : []),
    ...(spared > 0 ? ["keep the backups that pg_replica did not take until you set backup.keep"] : []),
  ];
}

/** The primary comes first. Keys must be replaceable at any time, so only a new repository needs every node. @throws CliError */
function dataNodes(view: NodeView, isInUse: boolean): { nodes: string[]; absent: string[] } {
  if (view.standbyCluster !== undefined)
    throw new CliError("standby-cluster", "a standby cluster takes no backups", "Set them up after its promotion.");
  const members = view.members.filter(({ role }) => role !== "witness");
  const absent = members
    .filter((member) => !isAgentAlive(member, view) || member.role === "stopped")
    .map(({ name }) => name);
  if (absent.length > 0 && !isInUse) {
    const hint = "Every data node must show that it reaches a new repository.";
    throw new CliError("not-ready", `node "${absent[0]}" is not running`, hint, exitCodes.failed);
  }
  if (view.primary === null) throw new CliError("not-ready", "the cluster has no primary", "", exitCodes.failed);
  const running = members.map(({ name }) => name).filter((name) => !absent.includes(name));
  return { nodes: [...new Set([view.primary, ...running])], absent };
}

/** Returns the nodes whose archiving would end. @throws CliError */
function requireReplaceable(found: Found, { replaceArchiveCommand }: BackupSetupFlags): string[] {
  for (const [node, settings] of found) {
    for (const name of ["archive_mode", "archive_command", "archive_library"] as const) {
      const { isLocal, state } = settings[name];
      if (!isLocal || state === (name === "archive_library" ? "unset" : "own")) continue;
      const hint = `Run "ALTER SYSTEM RESET ${name}" there, and then this command at once.`;
      throw new CliError("has-archive", `ALTER SYSTEM has set ${name} on node "${node}"`, hint);
    }
  }
  const archiving = [...found].flatMap(([node, { archive_command, archive_library }]) =>
    archive_command.state === "other" || archive_library.state === "other" ? [node] : [],
  );
  if (archiving.length === 0 || replaceArchiveCommand === true) return archiving;
  throw new CliError(
    "has-archive",
    `an archive_command or archive_library is already set on ${archiving.join(", ")}`,
    "Add --replace-archive-command to end that archive. Its backups could not be restored beyond that moment.",
  );
}

/** The operator's restore_command and archive_timeout stay. */
function chooseParameters(
  { stanza }: RepositorySettings,
  found: Found,
  present: Parameters,
  major: number,
): Parameters {
  const some = (name: keyof ArchiveSettings) =>
    [...found.values()].some((settings) => settings[name].state === "other");
  return {
    archive_mode: "on",
    archive_command: withOwnCommand(present.archive_command ?? "", archiveCommand, stanza),
    ...(some("archive_library") && { archive_library: "" }),
    ...(!some("archive_timeout") && { archive_timeout: defaultArchiveTimeout }),
    // On PostgreSQL 13, a clone that starts with this command needs a restart before it can be promoted.
    ...(major >= 14 &&
      !some("restore_command") && {
        restore_command: withOwnCommand(present.restore_command ?? "", restoreCommand, stanza),
      }),
  };
}

/**
 * Each node reads what the one before it has written, and the primary closes the ring.
 * @param owner if given, a stanza that was last used by a cluster with another ID is refused
 */
async function proveShared(
  agent: AgentClient,
  settings: RepositorySettings,
  nodes: readonly string[],
  owner: string | null,
): Promise<void> {
  let expects: string | null = null;
  for (const node of nodes.length === 1 ? nodes : [...nodes, nodes[0]]) {
    const writes = randomUUID();
    const probe = { node, settings, creates: expects === null, expects, writes, ...(owner && { owner }) };
    await untilAnswered((ticket) => agent.call("probeRepository", { ...probe, ticket }));
    expects = writes;
  }
}

async function needsRestart(agent: AgentClient, nodes: readonly string[]): Promise<boolean> {
  const pending = await Promise.all(nodes.map((node) => untilAnswered(() => agent.call("pendingRestart", { node }))));
  return pending.some(({ settings }) => settings.includes("archive_mode"));
}

/** archive_mode changes only at a restart. Until then, a command that does nothing keeps the WAL from piling up. */
export async function runBackupDisable(flags: ChangeFlags, terminal: Terminal): Promise<void> {
  const agent = await agentOf(flags);
  const { backups } = await readInformedView(agent);
  const current = (await agent.call("configGet")).document.postgresql?.parameters ?? {};
  const { archive_command: archiving = "", restore_command: restoring = "" } = current;
  if (backups === undefined && !isOwnCommand(archiving)) return terminal.print("backups are not set up");
  const what = `stop taking backups and archiving WAL to ${backups?.location ?? "the repository"}, which keeps its files`;
  const rest = withoutOwnCommand(archiving, archiveCommand, ":");
  const effect = rest === null ? "turn archive_mode off" : "keep the rest of archive_command";
  if (!(await isAgreed(terminal, isOwnCommand(archiving) ? `${what}; ${effect}` : what, changeOf(flags)))) return;
  const parameters = {
    ...(isOwnCommand(archiving) && { archive_command: rest ?? ":", ...(rest === null && { archive_mode: "off" }) }),
    ...(isOwnCommand(restoring) && { restore_command: withoutOwnCommand(restoring, restoreCommand, "false") }),
  };
  await agent.call("setRepository", { settings: null });
  await agent.call("configChange", { patch: { postgresql: { parameters } } });
  terminal.print("backups are disabled");
}
