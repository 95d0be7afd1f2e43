import { stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { describeError } from "../../control/errors.js";
import type { NodeConfig } from "../../control/state/config.js";
import { isMissing, replaceFileAsync } from "../../storage/durable-file.js";
import { readText } from "../../storage/limited-read.js";
import { parameterFile, renderParameters, withInclude, withRules } from "./render.js";
import { type ConfigPaths, type Installation, readStartSettings } from "./start-settings.js";

export interface FileChange {
  readonly path: string;
  readonly before: string;
  readonly after: string;
}

/** In the order of writing: a user name map before the rule that uses it, and a rule before TLS is switched. */
export type FilePlan = Readonly<Record<"pg_ident" | "pg_hba" | "parameters" | "main", FileChange>>;

/** Returns "" for a missing file. */
export function readBytes(path: string): Promise<string> {
  return readText(path, "latin1").catch((error: unknown) => (isMissing(error) ? "" : Promise.reject(error)));
}

export async function ruleFiles(
  installation: ConfigPaths,
  texts?: ReadonlyMap<string, string>,
): Promise<{ pg_hba: string; pg_ident: string }> {
  const { pgdata, configFile } = installation;
  const { values } = await readStartSettings(installation, texts);
  const path = (kind: string) =>
    resolve(pgdata, values.get(`${kind}_file`) ?? join(dirname(configFile), `pg_${kind}.conf`));
  return { pg_hba: path("hba"), pg_ident: path("ident") };
}

export async function planFiles(installation: Installation, config: NodeConfig): Promise<FilePlan> {
  const paths = await ruleFiles(installation);
  const parameters = renderParameters(config.parameters);
  return {
    pg_ident: await plan(paths.pg_ident, (text) => withRules(text, config.pg_ident)),
    pg_hba: await plan(paths.pg_hba, (text) => withRules(text, config.pg_hba)),
    parameters: await plan(parameterFile(installation.configFile), () => parameters),
    main: await plan(installation.configFile, (text) => {
      // Recreating it would let a reload reset every local setting.
      if (text === "") throw new Error("the file is missing or empty");
      return parameters === "" ? text : withInclude(text);
    }),
  };
}

async function plan(path: string, edit: (text: string) => string): Promise<FileChange> {
  try {
    const before = await readBytes(path);
    return { path, before, after: edit(before) };
  } catch (cause) {
    throw new Error(`cannot update "${path}": ${describeError(cause)}`, { cause });
  }
}

export function changesOf(files: FilePlan): FileChange[] {
  return Object.values(files).filter(({ before, after }) => before !== after);
}

/**
 * Replaces a file atomically and durably. It keeps its mode, and a link stays a link. A new file may hold secrets, so it is
 * readable by the group only in a group-readable data directory, as a backup of that requires.
 * @param expected the content on which `bytes` is based
 */
export async function writeBytes(path: string, bytes: string, expected?: string): Promise<void> {
  const { mode } = await stat(dirname(path));
  // PostgreSQL refuses a data directory to which others have access.
  const newMode = (mode & 0o007) === 0 ? mode & 0o640 : 0o600;
  const encode = (text: string) => Buffer.from(text, "latin1");
  await replaceFileAsync(path, encode(bytes), newMode, expected === undefined ? undefined : encode(expected));
}
