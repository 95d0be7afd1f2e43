/** Assembles the command line. Each command loads its implementation only when it runs, which keeps the agent small. */

import { Command } from "commander";
import { exitCodesHelp } from "./errors.js";
import { type CommandPlace, cliFeatures } from "./features.js";
import { normalizePaths } from "./options/paths.js";
import type { Terminal } from "./output/terminal.js";
import { addConfigCommands } from "./program/config.js";
import { addExamples } from "./program/examples.js";
import { addFailoverCommands } from "./program/failover.js";
import { helpOrder, regroupCommands } from "./program/help-order.js";
import { addInspectCommands } from "./program/inspect.js";
import { addInstallCommands } from "./program/install.js";
import { addMachineCommands } from "./program/machine.js";
import { addManageCommands } from "./program/manage.js";
import { addOperationCommands } from "./program/operation.js";
import { addRoutingCommands } from "./program/routing.js";
import { addInternalCommands, addServiceCommands } from "./program/service.js";
import { addSetupCommands } from "./program/setup.js";
import { addStandbyCommands } from "./program/standby.js";
import { addToolCommands } from "./program/tools.js";
import { version } from "./run.js";

export function buildProgram(terminal: Terminal): Command {
  const program = new Command("pg_replica")
    .description("Consensus-driven failover for PostgreSQL")
    .version(version)
    .exitOverride()
    .showSuggestionAfterError(true)
    .configureHelp({ ...helpOrder, subcommandTerm })
    .hook("preAction", (_, command) => normalizePaths(command))
    .addHelpText("afterAll", exitCodesHelp)
    .addHelpCommand(
      new Command("help").argument("[command]").description("show the options of a command").helpGroup("Tools:"),
    );

  const addFeatureCommands = (place: CommandPlace) => {
    for (const { commands } of cliFeatures.parts) commands[place]?.(program, terminal);
  };
  program.commandsGroup("Inspect the cluster:");
  addInspectCommands(program, terminal);

  program.commandsGroup("Manage the cluster:");
  addFailoverCommands(program, terminal);
  addManageCommands(program, terminal);
  addFeatureCommands("operations");
  addOperationCommands(program, terminal);
  addFeatureCommands("data");
  addStandbyCommands(program, terminal);
  addConfigCommands(program, terminal);

  program.commandsGroup("Set up and run a node on this host:");
  addMachineCommands(program, terminal);
  addSetupCommands(program, terminal);
  addServiceCommands(program, terminal);

  program.commandsGroup("Tools:");
  addRoutingCommands(program, terminal);
  addFeatureCommands("routing");
  addToolCommands(program, terminal);
  addInstallCommands(program, terminal);

  addInternalCommands(program);
  regroupCommands(program);
  addExamples(program);
  addUsageHints(program);
  return program;
}

/** Formats a command as "restart [node]", without the "[options]" that Commander would repeat on every line. */
function subcommandTerm(command: Command): string {
  const names = [command.name(), ...command.aliases()].join("|");
  const args = command.registeredArguments.map((argument) => {
    const name = argument.name() + (argument.variadic ? "..." : "");
    return argument.required ? `<${name}>` : `[${name}]`;
  });
  return [names, ...args].join(" ");
}

/** Commands of patronictl that have another name here. */
const patroniCommands = new Map([
  ["edit-config", "config edit"],
  ["show-config", "config show"],
  ["dsn", "uri"],
  ["query", "uri"],
  ["version", "--version"],
]);

/** Adds advice to Commander's usage errors. Call this after all commands have been added. */
function addUsageHints(command: Command, path = command.name()): void {
  const write = command.configureOutput().writeErr;
  command.showHelpAfterError(`Try "${path} --help" for more information.`).configureOutput({
    outputError: (text) => write?.(withoutExcessArguments(text) + (adviceFor(command, text) ?? "")),
  });
  for (const child of command.commands) addUsageHints(child, `${path} ${child.name()}`);
}

/** Commander lists the excess arguments. They can hold a password, if a connection string was not quoted. */
function withoutExcessArguments(error: string): string {
  return error.replace(/^(error: too many arguments.*? but got \d+): .*/s, "$1.\n");
}

function adviceFor(command: Command, error: string): string | null {
  const replacement = patroniCommands.get(/unknown command '(.*?)'/.exec(error)?.[1] ?? "");
  if (replacement !== undefined && command.parent === null) return `hint: Use "pg_replica ${replacement}".\n`;
  if (!["switchover", "failover"].includes(command.name())) return null;
  if (!/too many arguments|unknown option '--(leader|primary|master)/.test(error)) return null;
  return "hint: Name only the new primary, with --candidate NODE.\n";
}
