/**
 * Repairs what makes PostgreSQL discard a reload: syntax errors, unknown parameter names and unreadable includes. A standby can
 * change its upstream only through a reload, so one such line would otherwise prevent a failover.
 *
 * A repair changes no other value, now or after a restart, and moves no value to a file that more users can read. That holds
 * after each single step, because a crash or somebody else's reload can come between any two.
 */

import { accessSync, constants, realpathSync, renameSync, statSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { describeError } from "../../control/errors.js";
import { copyFileDurably, fsyncDirectory, replaceFileDurably } from "../../storage/durable-file.js";
import { readTextSync } from "../../storage/limited-read.js";
import type { FileSetting, ServerAccess } from "../access/types.js";
import { ServerError } from "../errors.js";
import { isAutoConf, quoteSetting, toRaw } from "../formats/config-file.js";
import { type Damage, lostValues } from "./lost-values.js";
import { type ConfigLine, filesInDirectory, readConfigTree } from "./tree.js";

/** Never contains the text of the line, which may hold a password. */
export interface DisabledLine {
  readonly file: string;
  /** Its number in the backup, or 0 if the whole file was moved there. */
  readonly line: number;
  readonly error: string;
  readonly backup: string;
}

type Server = Pick<ServerAccess, "fileSettings" | "loadedSettings" | "status">;

export const disabledPrefix = "# disabled by pg_replica: ";
export const keptSuffix = "\t# kept by pg_replica";
/** Begins the file that takes the place of an unreadable one. */
export const movedPrefix = "# moved by pg_replica because the server could not read it: ";

/** Ends a repair that something else keeps undoing. */
const maxSteps = 1000;

/** Returns what a reload would now read. @throws ServerError if a line cannot be disabled */
export async function disableRejectedLines(
  server: Server,
  onDisabled: (line: DisabledLine) => void,
): Promise<FileSetting[]> {
  let editor: Editor | undefined;
  // PostgreSQL stops at the first syntax error in a file, so it is asked again after each change.
  for (let step = 0; ; step += 1) {
    const settings = await server.fileSettings();
    const bad = settings.find(({ error }) => error !== "");
    if (bad === undefined) return settings;
    const { file, line, error } = bad;
    if (file === "") throw new ServerError("SERVER_STATE", `PostgreSQL cannot reload its configuration: ${error}`);
    try {
      if (step === maxSteps) throw new Error("there are too many errors");
      editor ??= new Editor(server, (await server.status()).settings.configFile);
      const disabled = await editor.repair(bad, settings);
      if (disabled !== null) onDisabled(disabled);
    } catch (cause) {
      const problem = `PostgreSQL discards every reload because of line ${line} of "${file}" (${error})`;
      throw new ServerError(
        "SERVER_STATE",
        `${problem}; correct it, as it could not be disabled: ${describeError(cause)}`,
      );
    }
  }
}

/** PostgreSQL does not translate these messages. */
function unreadablePath({ error }: FileSetting): string | null {
  return /^could not (?:open|stat) (?:file|directory) "(.*)"$/s.exec(error)?.[1] ?? null;
}

/** Files are read as Latin-1, which preserves every byte. */
class Editor {
  readonly #server: Server;
  readonly #configFile: string;
  readonly #stamp = new Date().toISOString().replace(/[-:]/g, "");
  readonly #backups = new Map<string, string>();
  /** By file, where each line was before any were added. */
  readonly #numbers = new Map<string, number[]>();
  readonly #unreadable = new Set<string>();
  #privateFiles = 0;

  constructor(server: Server, configFile: string) {
    this.#server = server;
    this.#configFile = configFile;
  }

  /** @returns null if PostgreSQL must be asked for the line number again */
  async repair(bad: FileSetting, settings: readonly FileSetting[]): Promise<DisabledLine | null> {
    const { error } = bad;
    const unreadable = unreadablePath(bad);
    // For a syntax error on an unterminated last line, PostgreSQL names the line before it.
    if (error === "syntax error" && readLines(bad.file).at(-1) !== "") {
      this.#backUp(bad.file);
      writeLines(bad.file, [...readLines(bad.file), ""]);
      return null;
    }
    for (const path of settings.map(unreadablePath)) if (path !== null) this.#unreadable.add(path);
    const roots = [this.#configFile, ...(isAutoConf(bad.file) ? [bad.file] : [])];
    const line = await this.#locate(bad, roots);
    const omissions = { paths: this.#unreadable, ...(unreadable === null && { line }) };
    const remaining = await readConfigTree(roots, omissions);
    const damage: Damage = {
      line: { ...line, number: this.#originalNumber(line) },
      isSyntaxError: error === "syntax error",
      unreadable,
      remaining,
    };
    const lost = lostValues(await this.#server.loadedSettings(), damage);
    const isInDirectory = line.directive?.name === "include_dir" && unreadable !== null && !/ directory "/.test(error);
    if (isInDirectory && isWritable(dirname(unreadable))) {
      return { file: unreadable, line: 0, error, backup: this.#moveAside(unreadable, lost) };
    }
    const backup = this.#backUp(line.file);
    const kept = this.#keep(line.file, lost);
    const targets = isInDirectory ? await filesInDirectory(dirname(unreadable)) : null;
    this.#disable(
      line,
      targets === null ? [...kept, ...optionalInclude(line, unreadable)] : this.#list(line, targets, unreadable, kept),
    );
    return { file: line.file, line: damage.line.number, error, backup };
  }

  async #locate({ file, line: number, error }: FileSetting, roots: readonly string[]): Promise<ConfigLine> {
    const { lines, cycles } = await readConfigTree(roots, { paths: this.#unreadable });
    // PostgreSQL names whichever directive of a cycle reaches its limit, which may be the intended one.
    const closesCycle = error === "nesting depth exceeded" ? cycles[0] : undefined;
    // PostgreSQL opens a directory that is included as a file, and then blames its first line.
    const line =
      closesCycle ??
      (statSync(file).isDirectory()
        ? lines.find((line) => includesAsFile(line, file))
        : lines.find((line) => line.file === file && line.number === number));
    if (line === undefined || /^[ \t\r]*(#|$)/.test(line.text)) throw new Error("the file has changed");
    return line;
  }

  /**
   * Replaces an unreadable file of an include_dir with one that has its values, so that the directive keeps working for the
   * other files and for later ones.
   */
  #moveAside(file: string, lost: readonly FileSetting[]): string {
    const backup = `${file}.${this.#stamp}.bak`;
    // This name is read directly after `file`, so the values are never missing.
    const substitute = `${file}-kept.conf`;
    writeLines(substitute, [movedPrefix + toRaw(quoteSetting(basename(backup))), ...lost.map(assignment), ""]);
    renameSync(file, backup);
    renameSync(substitute, file);
    fsyncDirectory(dirname(file));
    this.#unreadable.delete(file);
    return backup;
  }

  /** For an include_dir that cannot be written to: the same files, one by one. */
  #list(line: ConfigLine, files: readonly string[], unreadable: string | null, kept: readonly string[]): string[] {
    const directory = line.directive?.value ?? "";
    return files.flatMap((file) => {
      const path = join(directory, basename(file));
      return file === unreadable ? [...kept, include("include_if_exists", path)] : [include("include", path)];
    });
  }

  /** Returns the lines that set `lost` again. Values from other files go to a private file, unless `file` is private itself. */
  #keep(file: string, lost: readonly FileSetting[]): string[] {
    const isPrivate = (statSync(file).mode & 0o077) === 0;
    if (isPrivate || lost.every((setting) => setting.file === file)) return lost.map(assignment);
    this.#privateFiles += 1;
    const name = `${basename(file)}.${this.#stamp}.${this.#privateFiles}.kept`;
    writeLines(resolve(dirname(file), name), [...lost.map(assignment), ""]);
    return [include("include", name)];
  }

  #disable({ file, number, text }: ConfigLine, replacement: readonly string[]): void {
    const lines = readLines(file);
    if (lines[number - 1] !== text) throw new Error("the file has changed");
    const numbers = this.#numbers.get(file) ?? lines.map((_, index) => index + 1);
    const original = numbers[number - 1] ?? number;
    const edited = lines.toSpliced(number - 1, 1, disabledPrefix + text, ...replacement);
    writeLines(file, edited.at(-1) === "" ? edited : [...edited, ""]);
    this.#numbers.set(file, numbers.toSpliced(number, 0, ...replacement.map(() => original)));
  }

  #originalNumber({ file, number }: ConfigLine): number {
    return this.#numbers.get(file)?.[number - 1] ?? number;
  }

  /** The name does not end in ".conf", so include_dir ignores the backup. */
  #backUp(file: string): string {
    let backup = this.#backups.get(file);
    if (backup === undefined) {
      backup = `${realpathSync(file)}.${this.#stamp}.bak`;
      copyFileDurably(file, backup);
      this.#backups.set(file, backup);
    }
    return backup;
  }
}

function includesAsFile({ file, directive }: ConfigLine, path: string): boolean {
  if (directive?.name !== "include" && directive?.name !== "include_if_exists") return false;
  return resolve(dirname(file), directive.value) === path;
}

/** The file applies again as soon as it can be read. */
function optionalInclude({ directive }: ConfigLine, unreadable: string | null): string[] {
  return unreadable !== null && directive?.name === "include" ? [include("include_if_exists", directive.value)] : [];
}

function include(directive: string, path: string): string {
  return toRaw(`${directive} ${quoteSetting(path)}${keptSuffix}`);
}

function assignment({ name, value }: FileSetting): string {
  return toRaw(`${name} = ${quoteSetting(value)}${keptSuffix}`);
}

function isWritable(directory: string): boolean {
  try {
    accessSync(directory, constants.W_OK | constants.X_OK);
    // In a sticky directory, only a file's owner can rename it.
    return (statSync(directory).mode & 0o1000) === 0;
  } catch {
    return false;
  }
}

function readLines(file: string): string[] {
  return readTextSync(file, "latin1").split("\n");
}

function writeLines(file: string, lines: readonly string[]): void {
  replaceFileDurably(file, Buffer.from(lines.join("\n"), "latin1"));
}
