/**
 * Runs pgBackRest. Secrets reach it only through its configuration file. A command may take any time while it makes progress,
 * so callers set no deadlines. Those that must fail quickly call `requireAnswer` first.
 */
import { accessSync, constants } from "node:fs";
import { delimiter, isAbsolute, join } from "node:path";
import { hidden } from "../../../control/config/secrets.js";
import { type Finding, warning } from "../../../control/values/findings.js";
import { stallVariable } from "../../../postgres/os/stall-guard.js";
import { runTool, ToolError } from "../../../postgres/server/tools.js";
import { isSftp, type Repository, readConfig } from "../adapters/config-file.js";
import { BackupError } from "../state/errors.js";
import { hostCheckOption, isSecretOption } from "../state/repository.js";

export interface RunOptions {
  readonly signal?: AbortSignal | undefined;
  /** See `ToolOptions`. */
  readonly lockFd?: number | undefined;
  /** Receives each of pgBackRest's warnings, also if the command then fails. */
  readonly onWarning?: ((warning: string) => void) | undefined;
}

interface Run extends RunOptions {
  readonly environment?: Readonly<Record<string, string | undefined>>;
  /** Fails on an option in the configuration file that pgBackRest would only warn of. */
  readonly isStrict?: boolean;
  /** Replaces the usual limit on time without progress. */
  readonly stallLimitMs?: number;
  /** See `StallOptions`. */
  readonly remoteProgress?: () => Promise<string | null>;
  /** Receives the percentage of the files' bytes that has been copied. */
  readonly onPercent?: ((percent: number) => void) | undefined;
}

const tool = "pgbackrest";
const installHint = 'Install it on every data node, for example with "apt install pgbackrest".';
/** The first version with annotations, by which a job recognizes its backup. */
const oldestVersion = "2.41";
const versionForMajor: Readonly<Record<number, string>> = { 16: "2.46", 17: "2.53.1", 18: "2.55", 19: "2.60" };
/** Version 2.46 added SFTP, but accepts any server by default. */
const versionForSftp = "2.48";
const upgradeHint = "Install a current pgBackRest package on every data node.";
/** From this version on, one invalid page in a backup stops these commands by default. */
const badPages = { version: "2.60", commands: ["restore", "expire"] };

/** The directory in PATH that has the program. @throws BackupError */
export function programDirectory(): string {
  const found = (process.env.PATH ?? "").split(delimiter).find((directory) => {
    try {
      accessSync(join(directory, tool), constants.X_OK);
      return isAbsolute(directory);
    } catch {
      return false;
    }
  });
  if (found !== undefined) return found;
  throw new BackupError("no-pgbackrest", "pgBackRest is not installed, or not in PATH", installHint);
}

async function installedVersion(): Promise<string> {
  const [line = ""] = await runTool({ bindir: programDirectory(), tool, args: ["version"] });
  return /\d+(\.\d+)+/.exec(line)?.[0] ?? "0";
}

function isAtLeast(version: string, least: string): boolean {
  return version.localeCompare(least, "en", { numeric: true }) >= 0;
}

/** A backup with one bad page still has all the others, and `chooseExpiry` keeps the last backup that has none. */
async function toleranceFor([command = ""]: readonly string[]): Promise<string[]> {
  const isNeeded = badPages.commands.includes(command) && isAtLeast(await installedVersion(), badPages.version);
  return isNeeded ? ["--no-checksum-page-error"] : [];
}

/** Returns null if the installed pgBackRest works with that major version of PostgreSQL. */
export async function whyUnsupported(major: number): Promise<string | null> {
  try {
    return whyTooOld(await installedVersion(), major);
  } catch (error) {
    if (error instanceof BackupError || error instanceof ToolError) return error.message;
    throw error;
  }
}

export function whyTooOld(version: string, major: number): string | null {
  const needed = versionForMajor[major] ?? oldestVersion;
  if (isAtLeast(version, needed)) return null;
  return `pgBackRest ${version} is too old; PostgreSQL ${major} needs ${needed} or later`;
}

/** @throws BackupError */
export async function requireSupported(major: number): Promise<void> {
  const problem = await whyUnsupported(major);
  if (problem === null) return;
  throw new BackupError("no-pgbackrest", problem, upgradeHint);
}

/** An older version would only warn of the option, and trust whoever answers. @throws BackupError */
async function requireHostCheck(repository: Repository): Promise<void> {
  if (!readConfig(repository).options.has(hostCheckOption)) return;
  const version = await installedVersion();
  if (isAtLeast(version, versionForSftp)) return;
  const message = `pgBackRest ${version} is too old; an SFTP repository needs ${versionForSftp} or later`;
  throw new BackupError("no-pgbackrest", message, upgradeHint);
}

/** Returns null unless this version works badly with SFTP. pgBackRest's release notes have both fixes. */
export function sftpFaultsOf(version: string): string | null {
  if (isAtLeast(version, "2.53")) return null;
  const replacing = "cannot replace a file on some SFTP servers, which fails backups";
  const listing = "is very slow to archive and restore over SFTP";
  return `pgBackRest ${version} ${isAtLeast(version, "2.51") ? replacing : `${listing}, and ${replacing}`}`;
}

export async function versionFindings(repository: Repository): Promise<Finding[]> {
  const faults = isSftp(repository) ? sftpFaultsOf(await installedVersion()) : null;
  if (faults === null) return [];
  return [
    warning("backup", "pgBackRest", faults, "Install pgBackRest 2.53 or later, for example from PGDG's repository."),
  ];
}

/** The options with which every command begins. */
export function commonArguments(repository: Repository): string[] {
  return [`--config=${repository.configFile}`, `--stanza=${readConfig(repository).stanza}`];
}

/** Unsets the inherited variables that would override the configuration file, or redirect the login. */
export function cleanEnvironment(): Record<string, undefined> {
  const inherited = Object.keys(process.env).filter((name) => /^PG(?!PASSFILE$)[A-Z]/.test(name));
  return Object.fromEntries(inherited.map((name) => [name, undefined]));
}

/** Returns the standard output, unless the command reports progress there. @throws BackupError */
export async function pgbackrest(repository: Repository, args: readonly string[], run: Run = {}): Promise<string> {
  const { signal, lockFd, onPercent, onWarning, stallLimitMs, remoteProgress } = run;
  await requireHostCheck(repository);
  const output: string[] = [];
  const warnings = new Set<string>();
  const noteWarning = (line: string) => {
    const warning = /^(?:P\d+ +)?WARN: (.*)/.exec(line)?.[1];
    if (warning === undefined || warnings.has(warning)) return;
    warnings.add(warning);
    onWarning?.(withoutSecrets(repository, warning));
  };
  const onOutput = (line: string) => {
    if (onPercent === undefined) return void output.push(line);
    const percent = /, (\d+\.\d+)%\)/.exec(line)?.[1];
    if (percent === undefined) noteWarning(line);
    else onPercent(Number(percent));
  };
  // Only the last lines of standard error are kept, so a command with a line for each file warns on standard output.
  const [console, stderr] = onPercent ? ["detail", "error"] : ["off", "warn"];
  const logging = [`--log-level-console=${console}`, `--log-level-stderr=${stderr}`, "--no-log-timestamp"];
  const outcome = await runTool({
    bindir: programDirectory(),
    tool,
    args: [...commonArguments(repository), ...logging, ...args, ...(await toleranceFor(args))],
    // A background process would work on the queue of the node's own server.
    environment: { ...cleanEnvironment(), PGBACKREST_ARCHIVE_ASYNC: "n", ...run.environment },
    cwd: "/",
    onOutput,
    ...(signal && { signal }),
    ...(lockFd !== undefined && { lockFd }),
    ...(stallLimitMs !== undefined && { stallLimitMs }),
    ...(remoteProgress && { remoteProgress }),
  }).catch((error: unknown) => (error instanceof ToolError ? error : Promise.reject(error)));
  for (const line of outcome instanceof ToolError ? outcome.lastLines : outcome) noteWarning(line);
  const ignored = [...warnings].map((line) => /^configuration file contains (.*)/.exec(line)?.[1]).find(Boolean);
  if (run.isStrict && ignored) throw new BackupError("bad-repository", `pgBackRest rejects an option: ${ignored}`);
  // With this option, status 1 is the answer that there is no such file.
  if (outcome instanceof ToolError && outcome.exit?.status === 1 && args.includes("--ignore-missing")) return "";
  if (outcome instanceof ToolError) throw commandFailure(repository, args, outcome);
  return output.join("\n");
}

/**
 * Makes one small request. pgBackRest would retry for minutes before it reports, for example, an untrusted certificate.
 * @throws BackupError if the repository refuses, or is silent for `answerMs`
 */
export async function requireAnswer(repository: Repository, answerMs = 15_000, run: RunOptions = {}): Promise<void> {
  const path = `backup/${readConfig(repository).stanza}/backup.info`;
  const args = ["repo-get", "--raw", "--ignore-missing", `--io-timeout=${Math.ceil(answerMs / 3000)}`, path];
  await pgbackrest(repository, args, { ...run, stallLimitMs: answerMs });
}

/** The first that is set names the repository. Azure's own host name would show the account, which is secret. */
const placeOptions = ["storage-host", "s3-endpoint", "sftp-host", "azure-container", "path"].map(
  (name) => `repo1-${name}`,
);

function commandFailure(repository: Repository, args: readonly string[], error: ToolError): BackupError {
  const [command = "", file] = args.filter((arg) => !arg.startsWith("-"));
  const { summary = error.message, stalledMs = null } = error.exit ?? {};
  if (stalledMs === null) {
    const first = error.lastLines.findIndex((line) => /ERROR: /.test(line));
    const toolOutput = first < 0 ? summary : error.lastLines.slice(first).join("\n");
    return failure(
      repository,
      `pgbackrest ${command === "help" ? `${file} would fail` : `${command} failed`}`,
      toolOutput,
    );
  }
  const { options } = readConfig(repository);
  const place = `the backup repository at ${placeOptions.map((name) => options.get(name)).find(Boolean)}`;
  const idle = `${stalledMs / 1000} s`;
  const message = ["backup", "restore"].includes(command)
    ? `pgbackrest ${command} has copied nothing between this node and ${place} for ${idle}`
    : `${place} has not answered for ${idle} (pgbackrest ${[command, file].join(" ").trim()})`;
  const hint = `Check the storage, and the network between this node and it. ${stallVariable} changes the limit.`;
  return new BackupError("backup-failed", message, hint);
}

const hints: ReadonlyArray<readonly [RegExp, string]> = [
  [/unable to verify certificate/, "For a private CA, add --option repo1-storage-ca-file=FILE."],
  [/NoSuchBucket/, "Create the bucket, or correct --repo."],
  [/ContainerNotFound/, "Create the container, or correct --repo."],
  [/valid base64/, "For a shared access signature, add repo1-azure-key-type=sas."],
  [
    /known hosts failure/,
    "On every data node, ~/.ssh/known_hosts of the server's user needs all keys that ssh-keyscan prints for the SFTP server. Verify them first.",
  ],
  [
    /public key authentication failed/,
    "The server's user must be able to read repo1-sftp-private-key-file on every data node, and the SFTP server must accept that key.",
  ],
  [
    /libssh2 handshake/,
    "The SFTP server is silent, or closes new connections. Check its log, its port, and any limit on simultaneous connections.",
  ],
  [
    /libssh2 error \[-(7|43)\]/,
    "The connection to the SFTP server was lost. If only long backups fail, let the server and any firewall keep idle connections for longer.",
  ],
  [/failed with 40[13]/, "Check the access key, its secret and its permissions."],
  [/No space left|quota exceeded/, 'If it is the repository that is full, enlarge it or lower "backup.keep".'],
];

/** Condenses an error of pgBackRest, which for a cloud service includes the whole request and response. */
export function failure(repository: Repository, what: string, toolOutput: string): BackupError {
  // A wrong passphrase yields random bytes, which pgBackRest would quote.
  if (
    /unable to load info file/.test(toolOutput) &&
    /FormatError|CryptoError: (cipher header|unable to flush)/.test(toolOutput)
  ) {
    const cause = !readConfig(repository).options.has("repo1-cipher-pass")
      ? "it is encrypted and no passphrase was given"
      : /cipher header invalid/.test(toolOutput)
        ? "a passphrase was given but it is not encrypted"
        : "the passphrase is wrong";
    const hint = "Use --passphrase-file as when the repository was created. Quotes count as part of the passphrase.";
    const message = `could not read the repository: ${cause}, or else its info files are damaged`;
    return new BackupError("backup-failed", message, hint);
  }
  const [head = ""] = toolOutput.replace(/^.*ERROR: \[\d+\]:/, "").split(/\n\s*(?:\*\*\*|P\d+ |ERROR: |\[RETRY)/);
  const answer = ["Code", "Message"]
    .flatMap((tag) => new RegExp(`<${tag}>([^<]+)<`).exec(toolOutput)?.[1] ?? [])
    .join(": ");
  const cause = [...head.split("\n").slice(0, 4), answer].join(" ").replace(/\s+/g, " ").trim();
  const hint = hints.find(([pattern]) => pattern.test(cause))?.[1];
  return new BackupError("backup-failed", withoutSecrets(repository, `${what}: ${cause}`), hint);
}

export function withoutSecrets(repository: Repository, text: string): string {
  const secrets = [...readConfig(repository).options].filter(([name]) => isSecretOption(name));
  return secrets.reduce((rest, [, value]) => rest.replaceAll(value, hidden), text);
}
