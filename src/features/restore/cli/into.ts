/** `restore --into`: starts a read-only copy beside the cluster, which it does not touch. */

import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  renameSync,
  statSync,
  unlinkSync,
  writeFileSync,
} from "node:fs";
import { join, resolve } from "node:path";
import { findAgent, readView } from "../../../cli/client/agent-client.js";
import { CliError, describeError } from "../../../cli/errors.js";
import { configuredBindir, findBindir, findNodeBindir } from "../../../cli/node/bindir.js";
import type { ChangeFlags } from "../../../cli/options/options.js";
import { type Format, formatted, parseFormat } from "../../../cli/output/formats.js";
import { ProgressBar } from "../../../cli/output/progress.js";
import { shellCommand } from "../../../cli/output/shell.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { becomeServerUser, serverAccount } from "../../../cli/setup/host.js";
import { findDataDirectory } from "../../../cli/setup/local-node.js";
import { createServerDirectory } from "../../../cli/setup/server-directory.js";
import { useLibpqOf } from "../../../postgres/client/libpq.js";
import { lastConfigFile } from "../../../postgres/config/settings.js";
import { changeSettings } from "../../../postgres/formats/config-file.js";
import { findBinaries } from "../../../postgres/generation/binaries.js";
import { detachSubscriptionsSql } from "../../../postgres/replication/subscriptions.js";
import { isolation } from "../../../postgres/server/isolation.js";
import { runTool } from "../../../postgres/server/tools.js";
import { removeTreeSync } from "../../../storage/deletion.js";
import { nodeRepository, type Repository } from "../../backups/adapters/config-file.js";
import { archiveNow } from "../../backups/cli/archive-present.js";
import { type RepositoryFlags, readSettings } from "../../backups/cli/settings.js";
import { describePlan, type RestorePlan } from "../../backups/state/plan.js";
import { describeTarget, parseWish, type Wish } from "../../backups/state/target.js";
import { withRepository } from "../../backups/tasks/archive-files.js";
import { recordedSettings } from "../../backups/tasks/private-server.js";
import { requireRoom } from "../../backups/tasks/restore.js";
import { librariesIn, makeRestoredCopy } from "../../backups/tasks/restored-copy.js";
import { completePlan, planRoughly, requireBinaries } from "./plan.js";

export interface IntoFlags extends ChangeFlags, RepositoryFlags {
  readonly into: string;
  readonly to?: string;
  readonly timeline?: number;
  readonly backup?: string;
  readonly allowOtherArchitecture?: boolean;
  readonly bindir?: string;
}

/** Marks a directory as an unfinished copy, which may be overwritten. */
const unfinishedFile = "restore.unfinished";
/** A Unix socket's path has at most 107 bytes. */
const maxDirectoryBytes = 93;

export async function runRestoreInto(flags: IntoFlags, terminal: Terminal): Promise<void> {
  const wish = parseWish(flags);
  const format = parseFormat(flags.format ?? "pretty");
  const isDryRun = flags.dryRun === true;
  if (isDryRun && format !== "pretty") throw new CliError("bad-usage", "--format cannot be combined with --dry-run");
  const home = resolve(flags.into);
  const settings = await readSettings(flags);
  // In a directory such as /var/tmp, another user could have prepared an unfinished copy, with links.
  const mayResume = existsSync(home) && statSync(home).uid === (process.geteuid?.() || serverAccount().uid);
  requireUsable(home, mayResume);
  const pgdata = settings === null ? await findDataDirectory(flags) : null;
  const bindir = pgdata === null ? findBindir(flags.bindir) : findNodeBindir(pgdata, flags.bindir);
  const own = pgdata === null ? null : nodeRepository(pgdata);
  if (settings === null && own === null) {
    const hint = "Name a node that has backups with -D, or the repository with --repo.";
    throw new CliError("no-repository", "could not find a backup repository", hint);
  }
  if (process.geteuid?.() === 0 && !isDryRun) createServerDirectory(home, 0o700, serverAccount());
  becomeServerUser();
  // The directory's former owner can no longer add to it.
  if (!isDryRun) requireUsable(home, mayResume);
  useLibpqOf(bindir);
  const otherBindirs = flags.bindir === undefined ? [] : [configuredBindir(flags.bindir) ?? ""];
  const request = { wish, home, bindir, otherBindirs, pgdata, isDryRun, format };
  if (settings !== null)
    return withRepository(settings, home, (repository) => restoreInto(repository, request, terminal));
  const archiving = isDryRun ? undefined : archivePresent(flags, terminal);
  if (own !== null) await restoreInto(own, { ...request, archiving }, terminal);
}

function requireUsable(home: string, mayResume: boolean): void {
  if (Buffer.byteLength(home) > maxDirectoryBytes || /[\p{Cc},"]/u.test(home))
    throw new CliError("bad-usage", `"${home}" cannot hold a Unix socket`, "Choose a shorter, plain path.");
  const entries = existsSync(home) ? readdirSync(home).filter((name) => name !== "lost+found") : [];
  if (entries.length > 0 && !(mayResume && entries.includes(unfinishedFile)))
    throw new CliError("not-empty", `directory "${home}" is not empty`, "Choose a new directory.");
}

/** A recent target is not in the archive yet. An older one can be restored while the cluster is down, so a failure only returns a warning. */
async function archivePresent(flags: IntoFlags, terminal: Terminal): Promise<string | undefined> {
  try {
    const agent = await findAgent(flags);
    const { primary } = await readView(agent);
    const problem = primary === null ? "the cluster has no primary" : await archiveNow(agent, primary);
    if (problem !== null) throw new Error(problem);
    return undefined;
  } catch (error) {
    const warning = `the primary's newest WAL may not be archived: ${describeError(error)}`;
    terminal.note(`warning: ${warning}`);
    return warning;
  }
}

interface Request {
  readonly wish: Wish;
  readonly home: string;
  readonly bindir: string;
  readonly otherBindirs: readonly string[];
  readonly pgdata: string | null;
  readonly isDryRun: boolean;
  readonly format: Format;
  /** Resolves when the newest WAL is archived, or with a warning that has been shown. */
  readonly archiving?: Promise<string | undefined> | undefined;
}

async function restoreInto(repository: Repository, request: Request, terminal: Terminal): Promise<void> {
  const { wish, home, pgdata } = request;
  const rough = await planRoughly(repository, wish, pgdata, request.bindir, request.archiving);
  const archiveWarning = await request.archiving;
  // The target may be from before a major upgrade.
  const bindir = findBinaries(rough.major, [...request.otherBindirs, request.bindir]) ?? request.bindir;
  await requireBinaries(bindir, rough);
  const directory = join(home, "data");
  if (!existsSync(directory)) requireRoom(home, rough, "Choose a directory on another volume.");
  const isOpen = wish.target.kind === "name" && pgdata === null;
  const what = isOpen ? `look for ${describeTarget(wish.target)}, and restore it` : describePlan(rough);
  if (request.isDryRun) return terminal.print(`would do: ${what} in ${home}`);
  terminal.note(what);
  mkdirSync(home, { recursive: true });
  // Whoever can reach the socket can log in.
  chmodSync(home, 0o700);
  writeFileSync(join(home, unfinishedFile), "");
  const places = { directory, tablespaces: join(home, "tablespaces"), bindir };
  const plan = await completePlan(repository, wish, rough, places);
  const libraries = pgdata === null ? undefined : await librariesIn(pgdata, lastConfigFile(pgdata));
  const bar = new ProgressBar(terminal);
  const { lsn, lastCommitAt, warnings } = await makeRestoredCopy(repository, plan, {
    ...places,
    libraries,
    willArchive: false,
    onProgress: (step, progress) => bar.update(step, progress),
    // The operator may promote the copy, or start it with other settings.
    change: async (copy) => void (await copy.query(detachSubscriptionsSql(plan.major))),
  }).finally(() => bar.end());
  await startReadOnly(home, bindir, libraries ?? (await librariesIn(directory)));
  unlinkSync(join(home, unfinishedFile));
  for (const warning of warnings) terminal.note(`warning: ${warning}`);
  const result = {
    directory: home,
    backup: plan.backup.label,
    timeline: plan.timeline,
    lsn,
    last_commit: lastCommitAt,
    warnings: archiveWarning === undefined ? warnings : [archiveWarning, ...warnings],
  };
  const last = lastCommitAt === null ? "" : `; the last commit was at ${lastCommitAt}`;
  const pretty = () => `restored to ${lsn}${last}\n${instructions(home, bindir, plan)}`;
  const row = { ...result, warnings: result.warnings.join("; ") };
  terminal.print(formatted(request.format, result, [Object.keys(row), [row]], pretty));
}

/** A standby without an upstream cannot be written to, and runs no subscriptions or job schedulers. */
async function startReadOnly(home: string, bindir: string, libraries: string): Promise<void> {
  const directory = join(home, "data");
  const settings = {
    ...(await recordedSettings(directory, bindir)),
    ...isolation,
    // No release of pg_cron can run jobs from a database that it cannot enter, should the operator promote the copy.
    "cron.database_name": "template0",
    unix_socket_directories: `"${home}"`,
    port: "5432",
    shared_preload_libraries: libraries,
    allow_in_place_tablespaces: "on",
  };
  const files = {
    "postgresql.conf": changeSettings("", settings),
    "postgresql.auto.conf": "",
    "pg_hba.conf": "local all all trust\n",
    "pg_ident.conf": "",
    "standby.signal": "",
  };
  // With its original's pg_replica.conf, the copy could be taken for that node.
  for (const name of readdirSync(directory).filter((name) => /^pg_replica($|\.c)/.test(name)))
    removeTreeSync(join(directory, name), "own");
  for (const [name, text] of Object.entries(files)) {
    const path = join(directory, name);
    if (existsSync(path)) renameSync(path, `${path}.original`);
    writeFileSync(path, text, { mode: 0o600 });
  }
  await runTool({ bindir, tool: "pg_ctl", args: ["-D", directory, "-l", join(home, "server.log"), "-w", "start"] });
}

function instructions(home: string, bindir: string, { superuser }: RestorePlan): string {
  const login = ["-h", home, "-p", "5432", "-U", superuser];
  return [
    "A read-only copy is running. As the server's operating system user, fetch a table with",
    `  ${shellCommand(["pg_dump", ...login, "-t", "TABLE", "DATABASE"])}`,
    "and remove the copy with",
    `  ${shellCommand([join(bindir, "pg_ctl"), "-D", join(home, "data"), "stop"])} && ${shellCommand(["rm", "-r", home])}`,
  ].join("\n");
}
