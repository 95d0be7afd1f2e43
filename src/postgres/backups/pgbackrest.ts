/** Runs pgBackRest. Secrets reach it only through its configuration file. */
import { accessSync, constants } from "node:fs";
import { delimiter, isAbsolute, join } from "node:path";
import { BackupError } from "../../control/backups/errors.js";
import { isSecretOption } from "../../control/backups/repository.js";
import { hidden } from "../../control/config/secrets.js";
import { runTool, ToolError } from "../server/tools.js";
import { type Repository, readConfig } from "./config-file.js";

export interface RunOptions {
  readonly signal?: AbortSignal | undefined;
  /** See `ToolOptions`. */
  readonly lockFd?: number | undefined;
}

interface Run extends RunOptions {
  readonly environment?: Readonly<Record<string, string | undefined>>;
  /** Fails on an option in the configuration file that pgBackRest would only warn of. */
  readonly isStrict?: boolean;
  /** Receives the percentage of the files' bytes that has been copied. */
  readonly onPercent?: ((percent: number) => void) | undefined;
}

const tool = "pgbackrest";
const installHint = 'Install it on every data node, for example with "apt install pgbackrest".';
/** The first version with annotations, by which a job recognizes its backup. */
const oldestVersion = "2.41";
const versionForMajor: Readonly<Record<number, string>> = { 16: "2.46", 17: "2.53.1", 18: "2.55" };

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

/** Returns null if the installed pgBackRest works with that major version of PostgreSQL. */
export async function whyUnsupported(major: number): Promise<string | null> {
  try {
    const [line = ""] = await runTool({ bindir: programDirectory(), tool, args: ["version"] });
    return whyTooOld(/\d+(\.\d+)+/.exec(line)?.[0] ?? "0", major);
  } catch (error) {
    if (error instanceof BackupError || error instanceof ToolError) return error.message;
    throw error;
  }
}

export function whyTooOld(version: string, major: number): string | null {
  const needed = versionForMajor[major] ?? oldestVersion;
  if (version.localeCompare(needed, "en", { numeric: true }) >= 0) return null;
  return `pgBackRest ${version} is too old; PostgreSQL ${major} needs ${needed} or later`;
}

/** @throws BackupError */
export async function requireSupported(major: number): Promise<void> {
  const problem = await whyUnsupported(major);
  if (problem === null) return;
  throw new BackupError("no-pgbackrest", problem, "Install a current pgBackRest package on every data node.");
}

/** The options with which every command begins. */
export function commonArguments(repository: Repository): string[] {
  return [`--config=${repository.configFile}`, `--stanza=${readConfig(repository).stanza}`];
}

/** Returns the standard output, unless the command reports progress there. @throws BackupError */
export async function pgbackrest(repository: Repository, args: readonly string[], run: Run = {}): Promise<string> {
  const { signal, lockFd, onPercent } = run;
  const output: string[] = [];
  const onOutput = (line: string) => {
    const percent = /, (\d+\.\d+)%\)/.exec(line)?.[1];
    if (onPercent === undefined) output.push(line);
    else if (percent !== undefined) onPercent(Number(percent));
  };
  const logging = [`--log-level-console=${onPercent ? "detail" : "off"}`, "--log-level-stderr=warn"];
  try {
    const lines = await runTool({
      bindir: programDirectory(),
      tool,
      args: [...commonArguments(repository), ...logging, "--no-log-timestamp", ...args],
      // A background process would work on the queue of the node's own server.
      environment: { PGBACKREST_ARCHIVE_ASYNC: "n", ...run.environment },
      cwd: "/",
      onOutput,
      ...(signal && { signal }),
      ...(lockFd !== undefined && { lockFd }),
    });
    const ignored = lines.map((line) => /WARN: configuration file contains (.*)/.exec(line)?.[1]).find(Boolean);
    if (run.isStrict && ignored) throw new BackupError("bad-repository", `pgBackRest rejects an option: ${ignored}`);
    return output.join("\n");
  } catch (error) {
    if (!(error instanceof ToolError)) throw error;
    const command = args.find((one) => !one.startsWith("-"));
    throw new BackupError(
      "backup-failed",
      withoutSecrets(repository, `pgbackrest ${command} failed: ${causeOf(error)}`),
    );
  }
}

/** pgBackRest follows an error with hints and, for a cloud service, with the whole request. */
function causeOf({ lastLines, message }: ToolError): string {
  const first = lastLines.findIndex((line) => /ERROR: /.test(line));
  if (first < 0) return message.split("; last output")[0] ?? "";
  const lines = lastLines.slice(first, first + 4).map((line) => line.replace(/^(.*ERROR: \[\d+\]:)?\s*/, ""));
  const end = lines.findIndex((line) => /^\*\*\*|^P\d+ /.test(line));
  return (end < 0 ? lines : lines.slice(0, end)).join(" ");
}

export function withoutSecrets(repository: Repository, text: string): string {
  const secrets = [...readConfig(repository).options].filter(([name]) => isSecretOption(name));
  return secrets.reduce((rest, [, value]) => rest.replaceAll(value, hidden), text);
}
