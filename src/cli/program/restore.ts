/** `restore`. */
import type { Command } from "commander";
import type { IntoFlags } from "../backups/into.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { addIntoOptions, withRestoreTarget } from "./backup.js";
import { withChange, withTarget } from "./options.js";

export function addRestoreCommand(program: Command, terminal: Terminal): void {
  const restore = program.command("restore").description("restore the database from the backup repository");
  withChange(withTarget(addIntoOptions(withRestoreTarget(restore)))).action(async (flags: Partial<IntoFlags>) => {
    const { into } = flags;
    if (into === undefined) throw new CliError("bad-usage", "restore requires --into");
    await (await import("../backups/into.js")).runRestoreInto({ ...flags, into }, terminal);
  });
}
