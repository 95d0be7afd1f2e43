/** The demo, the support report and shell completion. */
import { type Command, Option } from "commander";
import type { DemoFlags } from "../demo/demo.js";
import type { ReportFlags } from "../inspect/report.js";
import { configFileOption, withDataDirectory } from "../options/options.js";
import { collect } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";

export function addToolCommands(program: Command, terminal: Terminal): void {
  program
    .command("demo")
    .description("run a three-node cluster on this machine until Ctrl-C")
    .option("--directory <directory>", "empty or new directory for the cluster (default: a temporary directory)")
    .option("--bindir <directory>", "directory of the PostgreSQL executables")
    .option("--failover", "kill the primary repeatedly, verify the guarantees, print a timeline and exit")
    .addOption(new Option("--quorum", "has no effect, because quorum mode is the default").hideHelp())
    .action(async (flags: DemoFlags) => (await import("../demo/demo.js")).runDemo(flags, terminal));
  withDataDirectory(program.command("report"))
    .description("collect this node's state, configuration and logs for support, without secrets")
    .addOption(configFileOption)
    .option("--output <file>", "output file (default: ./pg_replica-report-TIME.tar.gz)")
    .option("--log <file>", "server log to include besides the logging collector's (can be repeated)", collect, [])
    .action(async (flags: ReportFlags) => (await import("../inspect/report.js")).runReport(flags, terminal));
  program
    .command("completion <shell>")
    .description("print a completion script for bash, zsh or fish")
    .action(async (shell: string) => {
      const { completionScript } = await import("./completion.js");
      terminal.print(completionScript(program, shell));
    });
}
