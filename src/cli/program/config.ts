/** The `config` command and its subcommands. */
import type { Command } from "commander";
import type { ConfigFlags } from "../inspect/config-check.js";
import { configFileOption, withDataDirectory, withFormat } from "../options/options.js";
import type { Terminal } from "../output/terminal.js";
import { addClusterConfigCommands } from "./cluster-config.js";

export function addConfigCommands(program: Command, terminal: Terminal): void {
  const config = program.command("config").description("inspect and change the configuration");
  addClusterConfigCommands(config, terminal);
  const check = config.command("check").description("check this node's configuration files and suggest fixes");
  withDataDirectory(withFormat(check))
    .addOption(configFileOption)
    .action(async (flags: ConfigFlags) => (await import("../inspect/config-check.js")).runConfigCheck(flags, terminal));
  config
    .command("import-patroni")
    .description("convert Patroni's configuration for config apply, and list what cannot be converted")
    .argument("<file...>", 'each node\'s patroni.yml, the output of "patronictl show-config", or - for standard input')
    .action(async (files: string[]) => (await import("../patroni/import.js")).runImportPatroni(files, terminal));
}
