/** The `config` command and its subcommands. */
import type { Command } from "commander";
import type { ChangeRequest } from "../../agent/config/messages.js";
import type { Admission } from "../../control/config/allow.js";
import type { ConfigChangeFlags } from "../config/change.js";
import type { ConfigFlags } from "../inspect/config-check.js";
import {
  configFileOption,
  type TargetFlags,
  withChange,
  withDataDirectory,
  withFormat,
  withTarget,
} from "../options/options.js";
import { wholeNumber } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";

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

type NodeFlags = ConfigChangeFlags & { readonly node?: string };

const version = wholeNumber(0, 2 ** 31);

function addClusterConfigCommands(config: Command, terminal: Terminal): void {
  const reading = (usage: string, description: string) =>
    withTarget(withFormat(config.command(usage).description(description)));
  const changing = (usage: string, description: string) =>
    withChange(reading(usage, description)).option(
      "--if-version <version>",
      "refuse unless this is the current version",
      version,
    );
  const change = async (request: ChangeRequest, flags: ConfigChangeFlags) =>
    (await import("../config/change.js")).runChange(request, flags, terminal);

  reading("show", "print the cluster configuration, including any secrets")
    .argument("[version]", "an earlier version", version)
    .option("--node <name>", "show what applies to this node")
    .action(async (wanted: number | undefined, flags: NodeFlags) =>
      (await import("../config/show.js")).runShow(wanted, flags, terminal),
    );
  changing("set <name=value...>", "set parameters on every node")
    .option("--node <name>", "override them for this node only")
    .action(async (assignments: string[], flags: NodeFlags) =>
      change({ patch: (await import("../config/assignments.js")).setPatch(assignments, flags.node) }, flags),
    );
  changing("unset <name...>", "remove parameters, so that each node's own files apply again")
    .option("--node <name>", "remove this node's overrides")
    .action(async (names: string[], flags: NodeFlags) =>
      change({ patch: (await import("../config/assignments.js")).unsetPatch(names, flags.node) }, flags),
    );
  changing("allow <network>", "add a pg_hba.conf rule on every node that admits a network")
    .option("-U, --user <names>", "roles to admit, separated by commas", "all")
    .option("-d, --database <names>", "databases to admit them to", "all")
    .option("--method <method>", "authentication method", "scram-sha-256")
    .option("--ssl", "admit only TLS connections (default, except for loopback)")
    .option("--no-ssl", "also admit unencrypted connections")
    .action((network: string, flags: ConfigChangeFlags & Omit<Admission, "network">) => {
      const { user, database, method, ssl } = flags;
      return change({ allow: { network, user, database, method, ...(ssl !== undefined && { ssl }) } }, flags);
    });
  changing("edit", "edit the cluster configuration in $EDITOR").action(async (flags: ConfigChangeFlags) =>
    (await import("../config/edit.js")).runEdit(flags, terminal),
  );
  changing(
    "apply <file>",
    'replace the cluster configuration with a YAML or JSON file ("-" for standard input)',
  ).action(async (file: string, flags: ConfigChangeFlags) =>
    (await import("../config/change.js")).runApply(file, flags, terminal),
  );
  reading("diff [from] [to]", "compare versions or files (default: show the last change)")
    .option("--exit-code", "exit with status 1 if they differ")
    .action(async (from: string | undefined, to: string | undefined, flags: TargetFlags) =>
      (await import("../config/show.js")).runDiff([from, to], flags, terminal),
    );
  reading("history", "list the versions of the cluster configuration").action(async (flags: TargetFlags) =>
    (await import("../config/show.js")).runConfigHistory(flags, terminal),
  );
  changing("rollback", "restore an earlier version as a new one")
    .argument("[version]", "the version to restore (default: the previous one)", version)
    .action((wanted: number | undefined, flags: ConfigChangeFlags) => change({ rollback: wanted ?? null }, flags));
}
