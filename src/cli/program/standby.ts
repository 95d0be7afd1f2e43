/** Commands for standby clusters. */
import { type Command, Option } from "commander";
import { withDrain } from "../options/drain.js";
import { agentOf, withChange, withFormat, withTarget } from "../options/options.js";
import { seconds } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";
import type { RoleFlags } from "../standby-cluster/flags.js";

export function withUpstream(command: Command): Command {
  return command
    .option("--upstream <dsn>", "servers to follow: a connection string, or HOST[:PORT],... to log in as the nodes do")
    .option("--upstream-slot <name>", "replication slot to keep on the upstream (default: generated)")
    .option("--restore-command <command>", "shell command that reads the upstream's WAL archive");
}

export function addStandbyCommands(program: Command, terminal: Terminal): void {
  const add = (name: "demote-cluster" | "promote-cluster" | "set-upstream", description: string) =>
    withFormat(withChange(withTarget(program.command(name).description(description))))
      .addOption(new Option("--json", "same as --format json").implies({ format: "json" }))
      .option("--timeout <seconds>", "how long to wait for the change", seconds(1, 3600), 60)
      .action(async (flags: RoleFlags) => {
        const { roleCommands } = await import("../standby-cluster/role.js");
        await roleCommands[name](await agentOf(flags), flags, terminal);
      });
  withDrain(withUpstream(add("demote-cluster", "hand over to another cluster and become its standby cluster"))).option(
    "--allow-data-loss",
    "follow a cluster that was already promoted, discarding the commits that it lacks",
  );
  add("promote-cluster", "make a standby cluster accept writes")
    .option("--candidate <node>", "node to promote (default: the one with the most WAL)")
    .option("--allow-data-loss", "proceed although the upstream has not handed over, for example because it is down")
    .option(
      "--force",
      "with --allow-data-loss, proceed although the upstream may be running or its archive has more WAL",
    );
  withUpstream(add("set-upstream", "change what a standby cluster follows"));
}
