/** Adds advice to Commander's usage errors. */
import type { Command } from "commander";

/** Commands of patronictl that have another name here. */
const patroniCommands = new Map([
  ["edit-config", "config edit"],
  ["show-config", "config show"],
  ["dsn", "uri"],
  ["query", "uri"],
  ["version", "--version"],
]);

/** Call this after all commands have been added. */
export function addUsageHints(command: Command, path = command.name()): void {
  const write = command.configureOutput().writeErr;
  command.showHelpAfterError(`Try "${path} --help" for more information.`).configureOutput({
    outputError: (text) => write?.(text + (adviceFor(command, text) ?? "")),
  });
  for (const child of command.commands) addUsageHints(child, `${path} ${child.name()}`);
}

function adviceFor(command: Command, error: string): string | null {
  const replacement = patroniCommands.get(/unknown command '(.*?)'/.exec(error)?.[1] ?? "");
  if (replacement !== undefined && command.parent === null) return `hint: Use "pg_replica ${replacement}".\n`;
  if (!["switchover", "failover"].includes(command.name())) return null;
  if (!/too many arguments|unknown option '--(leader|primary|master)/.test(error)) return null;
  return "hint: Name only the new primary, with --candidate NODE.\n";
}
