/** Changes the local server's configuration and reloads it. */

import type { Lsn } from "../../control/values/lsn.js";
import { Queue } from "../../storage/queue.js";
import type { FileSetting, ServerAccess, SettingChanges } from "../access/types.js";
import { isAutoConf } from "../formats/config-file.js";
import { type DisabledLine, disableRejectedLines } from "./rejected-lines.js";

export class Configurator {
  readonly #access: ServerAccess;
  readonly #onDisabled: (line: DisabledLine) => void;
  readonly #repairs = new Queue();
  #generation = 0;

  constructor(access: ServerAccess, onDisabled: (line: DisabledLine) => void) {
    this.#access = access;
    this.#onDisabled = onDisabled;
  }

  /** What a reload would read. Call it only when one is needed, because it disables the lines that would block it. */
  fileSettings(): Promise<FileSetting[]> {
    return this.#repairs.run(() => disableRejectedLines(this.#access, this.#onDisabled));
  }

  /** As `ServerAccess.reload`, but first disables the lines that would make PostgreSQL discard it. */
  async reload(receivedLsn?: Lsn | null): Promise<boolean> {
    await this.fileSettings();
    return this.#access.reload(receivedLsn);
  }

  async apply(changes: SettingChanges): Promise<void> {
    await this.#access.configure(changes);
    await this.reload();
  }

  /** A pg_replica.reload_generation that is greater than `inForce` and than any that this agent has used. */
  nextGeneration(inForce = 0): number {
    this.#generation = Math.max(this.#generation, inForce) + 1;
    return this.#generation;
  }
}

/** Put this last: a process that acknowledges the generation has then read the changes before it. */
export function generationSetting(generation: number): SettingChanges {
  return { "pg_replica.reload_generation": String(generation) };
}

/** The value that the files give a setting, or null if they do not mention it. */
export function valueInFiles(files: readonly FileSetting[], name: string): string | null {
  return files.findLast((setting) => setting.name.toLowerCase() === name)?.value ?? null;
}

export function valueInAutoConf(files: readonly FileSetting[], name: string): string | null {
  return valueInFiles(
    files.filter(({ file }) => isAutoConf(file)),
    name,
  );
}

/** What the operations on a running server work with. */
export interface ServerContext {
  readonly access: ServerAccess;
  readonly configurator: Configurator;
  readonly log: (level: "debug" | "info" | "warning" | "error", message: string) => void;
}
