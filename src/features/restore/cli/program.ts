/** `restore`. */
import type { Command } from "commander";
import { CliError } from "../../../cli/errors.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { agentOf, changeOf, type TimedFlags, withChange, withTarget } from "../../../cli/program/options.js";
import { seconds } from "../../../cli/program/values.js";
import { addIntoOptions, withRestoreTarget } from "../../backups/cli/program.js";
import type { IntoFlags } from "./into.js";

type RestoreFlags = Partial<IntoFlags> & TimedFlags & { readonly node?: string; readonly overwrite?: string };

export function addRestoreCommand(program: Command, terminal: Terminal): void {
  const restore = program.command("restore").description("restore the whole cluster, or a copy, from its backups");
  withChange(withTarget(addIntoOptions(withRestoreTarget(restore))))
    .option("--node <name>", "node that restores the data and becomes the primary (default: the last primary)")
    .option("--overwrite <standby>", "restore over that standby's data, if there is no room for a second copy")
    .option("--timeout <seconds>", "how long to wait for a node to stop, answer or start", seconds(1, 3600), 120)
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
      const { runClusterRestore } = await import("./cluster.js");
      const options = { ...flags, ...changeOf(flags), to, timeoutMs: Math.ceil(flags.timeout * 1000) };
      await runClusterRestore(() => agentOf(flags), options, terminal);
    });
}
