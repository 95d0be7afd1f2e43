/** Commands that add, remove, restart and maintain nodes. */

import { Argument, type Command } from "commander";
import { CliError } from "../errors.js";
import { type DrainFlags, drainingAgentOf, drainOf, withDrain } from "../options/drain.js";
import {
  agentOf,
  type ChangeFlags,
  changeOf,
  type TargetFlags,
  type TimedFlags,
  withChange,
  withFormat,
  withTarget,
} from "../options/options.js";
import { seconds } from "../options/values.js";
import { printOutcome } from "../output/outcome.js";
import type { Terminal } from "../output/terminal.js";

interface ReinitFlags extends TimedFlags {
  readonly wait?: boolean;
  readonly source?: string;
}

interface RestartFlags extends TimedFlags, DrainFlags {
  readonly rolling?: boolean;
  readonly pending?: boolean;
  readonly inPlace?: boolean;
  readonly scheduled?: string;
  readonly candidate?: string;
}

interface RemoveFlags extends TimedFlags {
  readonly keepCredentials?: boolean;
  readonly force?: boolean;
}

export function addManageCommands(program: Command, terminal: Terminal): void {
  const onOff = new Argument("<on|off>").choices(["on", "off"]);
  withChange(
    withTarget(
      program
        .command("maintenance")
        .description("take a node out of service temporarily, or bring it back")
        .addArgument(onOff)
        .argument("<node>"),
    ),
  ).action(async (wanted: "on" | "off", node: string, flags: ChangeFlags) => {
    const { runMaintenance } = await import("../manage/maintenance.js");
    await runMaintenance(await agentOf(flags), node, wanted === "on", changeOf(flags), terminal);
  });
  withChange(withTarget(program.command("add <dsn>").description("add a running standby that has pg_replica loaded")))
    .option("--timeout <seconds>", "how long to wait for the node to become a voter", seconds(1, 86_400), 600)
    .action(async (dsn: string, flags: TimedFlags) => {
      const { runAdd } = await import("../manage/add.js");
      const options = { ...changeOf(flags), deadlineMs: flags.timeout * 1000 };
      await runAdd(await agentOf(flags), dsn, options, terminal);
    });
  withChange(withTarget(program.command("remove <node>").description("remove a node from the cluster permanently")))
    .option("--force", "allow removing the primary, after promoting another node")
    .option("--keep-credentials", "do not replace the passwords and the cluster secret, which the node has")
    .option("--timeout <seconds>", "how long to wait for the removal", seconds(1, 3600), 60)
    .action(async (node: string, flags: RemoveFlags) => {
      const { runRemove } = await import("../manage/remove.js");
      const options = {
        ...changeOf(flags),
        force: flags.force === true,
        keepsCredentials: flags.keepCredentials === true,
        deadlineMs: flags.timeout * 1000,
      };
      await runRemove(await agentOf(flags), node, options, terminal);
    });
  withChange(withTarget(program.command("flush").description("cancel the scheduled switchover or scheduled restarts")))
    .addArgument(new Argument("[what]", "what to cancel").choices(["switchover", "restart"]).default("switchover"))
    .argument("[node]", "with restart: only on this node")
    .action(async (what: string, node: string | undefined, flags: ChangeFlags) => {
      const { runFlush, runFlushRestarts } = await import("../manage/schedule.js");
      if (what === "restart") await runFlushRestarts(await agentOf(flags), node ?? null, changeOf(flags), terminal);
      else if (node === undefined) await runFlush(await agentOf(flags), changeOf(flags), terminal);
      else throw new CliError("bad-usage", '"flush switchover" does not take a node name', "");
    });
  withTarget(
    program.command("reload [node]").description("reload the configuration files of one node or all nodes"),
  ).action(async (node: string | undefined, flags: TargetFlags) => {
    await (await import("../manage/node-change.js")).runReload(await agentOf(flags), node ?? null, terminal);
  });
  withChange(withTarget(program.command("reinit <node>").description("re-clone a standby, which replaces its data")))
    .option("--source <source>", "primary, standby, repository, command (pg_replica.clone_command) or a node's name")
    .option("--wait", "wait until the standby is streaming again")
    .option("--timeout <seconds>", "with --wait: how long to wait without progress", seconds(1, 604_800), 86_400)
    .action(async (node: string, flags: ReinitFlags) => {
      const options = {
        ...changeOf(flags),
        source: flags.source,
        wait: flags.wait === true,
        deadlineMs: flags.timeout * 1000,
      };
      await (await import("../manage/node-change.js")).runReinit(await agentOf(flags), node, options, terminal);
    });
  const restart = program.command("restart [node]").description("restart one node, or all nodes in turn");
  withDrain(withFormat(withChange(withTarget(restart))))
    .option(
      "--rolling",
      "restart each standby in turn, then switch over, or restart the primary in place if unlogged tables have rows",
    )
    .option("--pending", "skip nodes that have no pending restart")
    .option("--in-place", "restart the primary without a switchover")
    .option("--scheduled <time>", "restart the node at this time, such as 2030-01-31T03:00+01:00")
    .option("--candidate <node>", "with --rolling: standby to promote")
    .option("--timeout <seconds>", "how long to wait for each server without progress", seconds(1, 3600), 120)
    .action(async (node: string | undefined, flags: RestartFlags) => {
      if ((flags.scheduled ?? "now") !== "now" && ("drainTimeout" in flags || "force" in flags)) {
        const message = "--scheduled cannot be combined with --drain-timeout or --force";
        throw new CliError("bad-usage", message, "A scheduled restart uses pg_replica.drain_timeout.");
      }
      const { runRestart } = await import("../manage/restart.js");
      const options = {
        ...changeOf(flags),
        node: node ?? null,
        rolling: flags.rolling === true,
        pendingOnly: flags.pending === true,
        inPlace: flags.inPlace === true,
        at: flags.scheduled === "now" ? undefined : flags.scheduled,
        candidate: flags.candidate ?? null,
        deadlineMs: Math.ceil(flags.timeout * 1000),
        drain: drainOf(flags),
      };
      await printOutcome(flags.format, terminal, async (text) => ({
        changed: await runRestart(await drainingAgentOf(flags), options, text),
      }));
    });
}
