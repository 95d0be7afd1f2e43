/** `config edit`: opens the cluster configuration in the user's editor. */

import { spawnSync } from "node:child_process";
import { mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { removeTree } from "../../storage/deletion.js";
import { CliError, errorLines } from "../errors.js";
import { agentOf } from "../options/options.js";
import type { Terminal } from "../output/terminal.js";
import { type ConfigChangeFlags, runApply } from "./change.js";
import { toYaml } from "./yaml-file.js";

const template = `postgresql:
  parameters:
    # work_mem: 64MB
  pg_hba:
    # - host app app 10.0.0.0/24 scram-sha-256
`;

export async function runEdit(flags: ConfigChangeFlags, terminal: Terminal): Promise<void> {
  const editor = process.env.VISUAL || process.env.EDITOR || (terminal.interactive ? "vi" : null);
  if (editor === null)
    throw new CliError("no-editor", "config edit needs a terminal", 'Use "pg_replica config apply FILE".');
  const { version, document } = await (await agentOf(flags)).call("configGet");
  const directory = await mkdtemp(join(tmpdir(), "pg_replica-"));
  const file = join(directory, "cluster.yaml");
  const text = Object.keys(document).length === 0 ? "" : toYaml(document);
  await writeFile(file, document.postgresql === undefined ? text + template : text, { mode: 0o600 });
  for (;;) {
    try {
      openEditor(editor, file);
      await runApply(file, { ifVersion: version, ...flags }, terminal);
      return await removeTree(directory, "own");
    } catch (error) {
      if (await wantsAnotherTry(error, terminal)) continue;
      terminal.note(`your edits are saved in ${file}`);
      throw error;
    }
  }
}

/** The variable may hold a command with arguments, so a shell runs it. */
function openEditor(editor: string, file: string): void {
  const { status, signal } = spawnSync("sh", ["-c", `${editor} "$1"`, "sh", file], { stdio: "inherit" });
  if (status !== 0)
    throw new CliError("no-editor", `editor "${editor}" exited with ${status ?? signal}`, "Nothing was changed.");
}

async function wantsAnotherTry(error: unknown, terminal: Terminal): Promise<boolean> {
  if (!terminal.interactive || !(error instanceof CliError) || error.code !== "invalid-config") return false;
  terminal.note(errorLines(error).trimEnd());
  return /^y/i.test((await terminal.ask("edit again? [y/N] ")).trim());
}
