/** The commands as their help shows them. */
import "../../support/features.js";
import type { Command } from "commander";
import { helpNotes } from "../../../src/cli/install/man-page.js";
import { realTerminal } from "../../../src/cli/output/terminal.js";
import { buildProgram } from "../../../src/cli/program.js";

// It would become the default of -D.
delete process.env.PGDATA;

export const newProgram = (): Command => buildProgram(realTerminal());

/** By their full names, including groups such as "config". */
export function visibleCommands(parent: Command = newProgram(), prefix = ""): Array<[string, Command]> {
  const visible = parent.createHelp().visibleCommands(parent);
  return visible
    .filter((command) => command.name() !== "help")
    .flatMap((command): Array<[string, Command]> => {
      const name = prefix + command.name();
      return [[name, command], ...visibleCommands(command, `${name} `)];
    });
}

export const leafCommands = (): Array<[string, Command]> =>
  visibleCommands().filter(([, { commands }]) => commands.length === 0);

export function notesOf(command: Command): { text: string; examples: string[]; section: string } {
  const notes = helpNotes(command);
  return {
    text: notes.replaceAll(/^(Example|Manual): .*/gm, "").trim(),
    examples: notes.match(/(?<=^Example: ).*/gm) ?? [],
    section: /^Manual: docs\/(.*)/m.exec(notes)?.[1] ?? "",
  };
}
