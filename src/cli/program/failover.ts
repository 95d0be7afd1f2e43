/** Commands that move the primary role or control automatic failover. */
import { type Command, Option } from "commander";
import { drainingAgentOf, withDrain } from "../options/drain.js";
import { agentOf, type ChangeFlags, changeOf, type TimedFlags, withChange, withTarget } from "../options/options.js";
import { seconds } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";

interface FailoverFlags extends TimedFlags {
  readonly candidate?: string;
  readonly allowDataLoss?: boolean;
  readonly scheduled?: string;
  readonly cancel?: boolean;
}

export function addFailoverCommands(program: Command, terminal: Terminal): void {
  const failover = (kind: "switchover" | "failover", description: string) =>
    withChange(withTarget(program.command(kind).description(description)))
      .option("--candidate <node>", "node to promote (default: the most advanced standby)")
      .option("--timeout <seconds>", "how long to wait for the new primary without progress", seconds(1, 3600), 60);
  const run = async (kind: "switchover" | "failover", flags: FailoverFlags): Promise<void> => {
    const { runFailover } = await import("../manage/failover.js");
    const options = {
      ...changeOf(flags),
      candidate: flags.candidate ?? null,
      allowDataLoss: flags.allowDataLoss === true,
      deadlineMs: flags.timeout * 1000,
    };
    await runFailover(await drainingAgentOf(flags), { kind, ...options }, terminal);
  };
  withDrain(failover("switchover", "hand over the primary role to a standby without losing a commit"))
    .addOption(
      new Option("--cancel", "cancel the switchover in progress").conflicts([
        "candidate",
        "scheduled",
        "drainTimeout",
        "force",
        "dryRun",
      ]),
    )
    .option("--scheduled <time>", "run at this time, such as 2030-01-31T03:00+01:00; cancel with flush")
    .action(async (flags: FailoverFlags) => {
      if (flags.cancel) return terminal.print(await (await agentOf(flags)).call("cancelSwitchover"));
      if (flags.scheduled === undefined) return run("switchover", flags);
      const { runSchedule } = await import("../manage/schedule.js");
      const options = { ...changeOf(flags), candidate: flags.candidate ?? null, at: flags.scheduled };
      await runSchedule(await drainingAgentOf(flags), options, terminal);
    });
  failover("failover", "replace the primary now (by switchover if it is healthy)")
    .option("--allow-data-loss", "proceed even if committed transactions would be lost")
    .action((flags: FailoverFlags) => run("failover", flags));
  const pause = (name: "pause" | "resume", description: string) =>
    withChange(withTarget(program.command(name).description(description))).action(async (flags: ChangeFlags) => {
      const { runPause } = await import("../manage/failover.js");
      await runPause(await agentOf(flags), name === "pause", changeOf(flags), terminal);
    });
  pause("pause", "disable automatic failover");
  pause("resume", "enable automatic failover after a pause");
}
