/**
 * Disables the configuration lines that make PostgreSQL discard a reload: syntax errors, unknown parameter names and unreadable
 * includes. A standby can change its upstream only through a reload, so one such line would otherwise prevent a failover.
 */

import { readFileSync, realpathSync } from "node:fs";
import { describeError } from "../../control/errors.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import type { FileSetting, ServerAccess } from "../access/types.js";
import { ServerError } from "../errors.js";
import { quoteSetting } from "./parser.js";

/** Never contains the text of the line, which may hold a password. */
export interface DisabledLine {
  readonly file: string;
  /** Its number in the backup. */
  readonly line: number;
  readonly error: string;
  readonly backup: string;
}

type Files = Pick<ServerAccess, "fileSettings" | "loadedSettings">;

const disabledPrefix = "# disabled by pg_replica: ";

/** @throws ServerError if a line cannot be disabled */
export async function disableRejectedLines(server: Files, onDisabled: (line: DisabledLine) => void): Promise<void> {
  let settings = await server.fileSettings();
  if (!settings.some(isRejected)) return;
  const loaded = await server.loadedSettings();
  const editor = new Editor();
  try {
    // PostgreSQL stops at the first syntax error in a file, so it is asked again after each change.
    for (let bad = settings.find(isRejected); bad !== undefined; bad = settings.find(isRejected)) {
      const disabled = editor.disable(bad);
      if (disabled !== null) onDisabled(disabled);
      settings = await server.fileSettings();
    }
  } finally {
    editor.keepValues(loaded, settings);
  }
}

function isRejected({ error }: FileSetting): boolean {
  return error !== "";
}

/** Files are read as Latin-1, which preserves every byte. */
class Editor {
  readonly #backups = new Map<string, string>();
  readonly #disabled: Array<{ readonly file: string; readonly line: number; readonly name: string }> = [];

  /** @returns null if PostgreSQL must be asked for the line number again */
  disable({ file, line, error }: FileSetting): DisabledLine | null {
    if (file === "") throw new ServerError("SERVER_STATE", `PostgreSQL cannot reload its configuration: ${error}`);
    try {
      const lines = readLines(file);
      const backup = this.#backUp(file);
      // For an error on an unterminated last line, PostgreSQL names the line before it.
      if (lines.at(-1) !== "") {
        writeLines(file, [...lines, ""]);
        return null;
      }
      const text = lines[line - 1] ?? "";
      if (/^[ \t\r]*(#|$)/.test(text)) throw new Error("the file has changed");
      writeLines(file, lines.with(line - 1, disabledPrefix + text));
      this.#disabled.push({ file, line, name: /[\w.]+/.exec(text)?.[0].toLowerCase() ?? "" });
      return { file, line, error, backup };
    } catch (cause) {
      const problem = `PostgreSQL discards every reload because of line ${line} of "${file}" (${error})`;
      throw new ServerError(
        "SERVER_STATE",
        `${problem}; correct it, as it could not be disabled: ${describeError(cause)}`,
      );
    }
  }

  /**
   * The bad line may have replaced a good one. Without it the reload would reset that setting, and might turn off TLS, archiving
   * or quorum mode. The value in force is therefore written below the disabled line.
   */
  keepValues(loaded: readonly FileSetting[], remaining: readonly FileSetting[]): void {
    const stillSet = new Set(remaining.map(({ name, file }) => `${name.toLowerCase()} ${file}`));
    const stillRead = new Set(remaining.map(({ file }) => file));
    const placeOf = ({ name, file }: FileSetting): unknown => {
      const named = this.#disabled.find((one) => one.name === name.toLowerCase());
      // The agent itself removes settings from postgresql.auto.conf.
      if (named !== undefined || stillSet.has(`${name.toLowerCase()} ${file}`) || isAutoConf(file)) return named;
      return this.#disabled.findLast((one) => one.file === file || !stillRead.has(file));
    };
    // From the bottom up, so that the other line numbers stay valid.
    for (const place of this.#disabled.toSorted((a, b) => b.line - a.line)) {
      const kept = loaded
        .filter((setting) => placeOf(setting) === place)
        .map(({ name, value }) => Buffer.from(`${name} = ${quoteSetting(value)}\t# kept by pg_replica`));
      const added = kept.map((bytes) => bytes.toString("latin1"));
      if (added.length > 0) writeLines(place.file, readLines(place.file).toSpliced(place.line, 0, ...added));
    }
  }

  /** The name does not end in ".conf", so include_dir ignores the backup. */
  #backUp(file: string): string {
    let backup = this.#backups.get(file);
    if (backup === undefined) {
      backup = `${realpathSync(file)}.${new Date().toISOString().replace(/[-:]/g, "")}.bak`;
      replaceFileDurably(backup, readFileSync(file));
      this.#backups.set(file, backup);
    }
    return backup;
  }
}

export function isAutoConf(file: string): boolean {
  return file.endsWith("/postgresql.auto.conf");
}

function readLines(file: string): string[] {
  return readFileSync(file, "latin1").split("\n");
}

function writeLines(file: string, lines: readonly string[]): void {
  replaceFileDurably(file, Buffer.from(lines.join("\n"), "latin1"));
}
