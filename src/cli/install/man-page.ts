/** Generates pg_replica(1) from the command definitions. */
import type { Command } from "commander";
import { exitCodesHelp } from "../errors.js";

export function manPage(program: Command): string {
  return [
    `.TH PG_REPLICA 1 "" "pg_replica ${program.version()}" "User Commands"`,
    ".nh",
    ".ad l",
    ".SH NAME",
    `pg_replica \\- ${roff(program.description())}`,
    ".SH SYNOPSIS",
    "\\fBpg_replica\\fR \\fIcommand\\fR [\\fIoptions\\fR]",
    ".SH DESCRIPTION",
    "pg_replica creates, inspects and changes a cluster of PostgreSQL servers that elect their own primary.",
    ".SH COMMANDS",
    ...subcommandSections(program),
    ".SH EXIT STATUS",
    ...item("0", "The command succeeded."),
    ...item("1", "The command failed or timed out. Trying again may help."),
    ...item("2", "The command was refused. Its arguments or the cluster must be changed first."),
    ".SH ENVIRONMENT",
    ...item("PGDATA", "The default for --pgdata."),
    ...item("PG_REPLICA_NODE_PATH", "The Node.js program that runs this command."),
    ...item("NO_COLOR", "If set, output is not colored."),
    ".SH SEE ALSO",
    "\\fBpostgres\\fR(1), and the full manual in the package's directory under /usr/share/doc.",
  ].join("\n");
}

function subcommandSections(parent: Command): string[] {
  const help = parent.createHelp();
  const commands = help.visibleCommands(parent).filter((command) => command.name() !== "help");
  return commands.flatMap((command) => [
    ".SS",
    roff(help.commandUsage(command)),
    roff(command.description()),
    ...help.visibleArguments(command).flatMap((argument) => item(argument.name(), help.argumentDescription(argument))),
    ...help
      .visibleOptions(command)
      .filter((option) => option.long !== "--help")
      .flatMap((option) => item(option.flags, help.optionDescription(option))),
    ...notes(command),
    ...subcommandSections(command),
  ]);
}

function notes(command: Command): string[] {
  const text = helpNotes(command);
  return text === "" ? [] : [".PP", ...text.split("\n").flatMap((line) => [roff(line), ".br"])];
}

/** The text added with addHelpText(), such as examples. Commander exposes it only by printing the help. */
export function helpNotes(command: Command): string {
  const output = { ...command.configureOutput() };
  const printed: string[] = [];
  command.configureOutput({ writeOut: (text) => printed.push(text) }).outputHelp();
  command.configureOutput(output);
  return printed.join("").replace(command.helpInformation(), "").replace(exitCodesHelp, "").trim();
}

function item(term: string, description: string): string[] {
  return [".TP", `\\fB${roff(term)}\\fR`, roff(description)];
}

const escapes: Readonly<Record<string, string>> = {
  "\\": "\\e",
  "-": "\\-",
  "'": "\\(aq",
  "`": "\\(ga",
  "~": "\\(ti",
  "^": "\\(ha",
};

/** Escapes text so that it is displayed literally and can be pasted into a shell. */
function roff(text: string): string {
  return text.replaceAll(/[\\'`~^-]/g, (character) => escapes[character] ?? character).replaceAll(/^\./gm, "\\&.");
}
