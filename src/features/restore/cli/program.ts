/** `restore`. */

import { type Command, Option } from "commander";
import { CliError } from "../../../cli/errors.js";
import {
  agentOf,
  changeOf,
  type TimedFlags,
  withChange,
  withFormat,
  withTarget,
} from "../../../cli/options/options.js";
import { seconds, wholeNumber } from "../../../cli/options/values.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { withRepository } from "../../backups/cli/program.js";
import type { CliPart } from "../../feature.js";
import type { IntoFlags } from "./into.js";

export const cli: CliPart = {
  commands: { data: addRestoreCommand },
  examples: {
    restore: [
      "operating/restore.md",
      "pg_replica restore --into /var/tmp/copy --to '2030-01-31 03:00:00+01'",
      "pg_replica restore --to '2030-01-31 03:00:00+01' --dry-run",
    ],
  },
  setupOptions: addSetupOptions,
  setupRestore: async () => ({ ...(await import("./setup.js")), ...(await import("./unattended.js")) }),
};

type RestoreFlags = Partial<IntoFlags> & TimedFlags & { readonly node?: string; readonly overwrite?: string };

function addRestoreCommand(program: Command, terminal: Terminal): void {
  const restore = program.command("restore").description("restore the whole cluster, or a copy, from its backups");
  withChange(withTarget(withFormat(addIntoOptions(withRestoreTarget(restore)))))
    .option("--node <name>", "node that restores the data and becomes the primary (default: the last primary)")
    .option("--overwrite <standby>", "restore over that standby's data, if there is no room for a second copy")
    .option("--allow-other-architecture", "accept a backup from another CPU architecture, on which some indexes depend")
    .option("--timeout <seconds>", "how long to wait for a node without progress", seconds(1, 3600), 120)
    .action(async (flags: RestoreFlags) => {
      const { into, to, node, repo, overwrite } = flags;
      if (overwrite !== undefined && (into ?? node) !== undefined)
        throw new CliError("bad-usage", "--overwrite cannot be combined with --into or --node");
      if (into !== undefined) {
        if (node !== undefined) throw new CliError("bad-usage", "--node cannot be combined with --into");
        return (await import("./into.js")).runRestoreInto({ ...flags, into }, terminal);
      }
      if (to === undefined) throw new CliError("bad-usage", "restore requires --to or --into");
      if (repo !== undefined)
        throw new CliError("bad-usage", "--repo requires --into", "A cluster is restored from its own repository.");
      if (flags.format !== "pretty")
        throw new CliError(
          "bad-usage",
          "--format requires --into",
          'Use "pg_replica operation show -f json" afterwards.',
        );
      const { runClusterRestore } = await import("./cluster.js");
      const options = { ...flags, ...changeOf(flags), to, timeoutMs: Math.ceil(flags.timeout * 1000) };
      await runClusterRestore(() => agentOf(flags), options, terminal);
    });
}

function addSetupOptions(setup: Command): void {
  setup
    .optionsGroup("Options for starting from a backup:")
    .addOption(
      new Option("--from-repository", "with --join: clone the newest backup instead of the primary").conflicts([
        "adopt",
        "witness",
        "maxRate",
      ]),
    )
    .addOption(
      new Option("--restore", "create the cluster from the backups in --repo").conflicts([
        "adopt",
        "join",
        "joinFile",
        "witness",
      ]),
    )
    .addOption(
      new Option(
        "--replace-original",
        "with --restore: continue the backups of the original, which never runs again",
      ).conflicts("withoutBackups"),
    )
    .option("--without-backups", "with --restore: make a copy, which touches neither the repository nor any publisher");
  withRepository(withRestoreTarget(setup));
}

function withRestoreTarget(command: Command): Command {
  return command
    .option(
      "--to <target>",
      'what to restore: a time with its UTC offset, a WAL position, a restore point, a backup or "latest"',
    )
    .option("--backup <label>", "backup to start from (default: the last one before the target)")
    .option(
      "--timeline <number>",
      "timeline to follow (default: the cluster's at the target)",
      wholeNumber(1, 2 ** 32 - 1),
    );
}

/** The options of `restore` that only `runRestoreInto` uses. */
function addIntoOptions(command: Command): Command {
  return withRepository(
    command.option("--into <directory>", "start a read-only copy in this directory instead of restoring the cluster"),
  ).option("--bindir <directory>", "with --into: directory of the PostgreSQL executables (default: detected)");
}
