/** Commands that explain, check and help to set up. */
import { type Command, InvalidArgumentError } from "commander";
import type { TargetOptions } from "./client/agent-client.js";
import type { ConfigFlags } from "./inspect/config-check.js";
import type { DoctorFlags } from "./inspect/doctor.js";
import type { ReportFlags } from "./inspect/report.js";
import type { Terminal } from "./output/terminal.js";
import type { HaproxyOptions } from "./routing/haproxy.js";
import { configFileOption, wholeNumber, withDataDirectory } from "./setup/node-options.js";

type Flags = TargetOptions & { readonly format?: string };

interface Shared {
  readonly withTarget: (command: Command) => Command;
  readonly withFormat: (command: Command) => Command;
}

export function addExplainCommands(program: Command, terminal: Terminal, { withTarget, withFormat }: Shared): void {
  withTarget(
    withFormat(program.command("explain").description("why the cluster is as it is, and did or did not fail over")),
  ).action(async (flags: Flags) => (await import("./inspect/explain.js")).runExplain(flags, terminal));
  withTarget(withFormat(program.command("doctor").description("check on every node whether a failover would work")))
    .option("--strict", "also fail on warnings and on checks that could not run")
    .addHelpText("after", "\nExits with status 2 if it finds an error.\nExample: pg_replica doctor -D $PGDATA -f json")
    .action(async (flags: DoctorFlags) => (await import("./inspect/doctor.js")).runDoctor(flags, terminal));
  withTarget(program.command("events").description("every decision as it is taken, one line each"))
    .option("-f, --format <format>", "json or pretty", "pretty")
    .option("--follow", "go on with new ones (without --since: only new ones)")
    .option("--since <index>", "only later than the one with this index", index)
    .addHelpText(
      "after",
      "\nExample: pg_replica events -D $PGDATA --follow -f json | while read -r event; do ...; done",
    )
    .action(async (flags: TargetOptions & EventFlags) => {
      const options = { format: flags.format, follow: flags.follow === true, since: flags.since ?? null };
      await (await import("./inspect/events.js")).runEvents(flags, options, terminal);
    });
}

export function addToolCommands(program: Command, terminal: Terminal, { withTarget, withFormat }: Shared): void {
  withTarget(program.command("haproxy").description("a HAProxy configuration for this cluster"))
    .option("--bind <address>", "address on which HAProxy listens", "*")
    .option("--port <port>", "port that leads to the primary", wholeNumber(1, 65535), 5000)
    .option("--replica-port <port>", "port that leads to the standbys", wholeNumber(1, 65535), 5001)
    .option("--cacert <file>", "who signed the nodes' HTTP certificates, as HAProxy finds it")
    .addHelpText("after", "\nExample: pg_replica haproxy > /etc/haproxy/haproxy.cfg && systemctl reload haproxy")
    .action(async (flags: TargetOptions & HaproxyOptions) =>
      (await import("./routing/haproxy.js")).runHaproxy(flags, flags, terminal),
    );
  const config = program.command("config").description("the configuration of this node");
  const check = config.command("check").description("find what is wrong with it before it hurts, and how to mend it");
  withDataDirectory(withFormat(check))
    .addOption(configFileOption)
    .exitOverride()
    .action(async (flags: ConfigFlags) => (await import("./inspect/config-check.js")).runConfigCheck(flags, terminal));
  withDataDirectory(program.command("report"))
    .description("one file for whoever helps: state, history, configuration and log of this node, without its secrets")
    .addOption(configFileOption)
    .option("--output <file>", "where to write it (default: pg_replica-report-TIME.tar.gz here)")
    .option("--log <file>", "a log of the server (may be repeated; the collector's is found)", collect, [])
    .addHelpText("after", "\nExample: pg_replica report -D $PGDATA --log /var/log/postgresql/postgresql-15-main.log")
    .action(async (flags: ReportFlags) => (await import("./inspect/report.js")).runReport(flags, terminal));
  program
    .command("completion <shell>")
    .description("completion for bash, zsh or fish")
    .addHelpText("after", "\nExample: source <(pg_replica completion bash)")
    .action(async (shell: string) => {
      const { completionScript } = await import("./output/completion.js");
      terminal.print(completionScript(program, shell));
    });
}

interface EventFlags {
  readonly format: string;
  readonly follow?: boolean;
  readonly since?: number;
}

function collect(value: string, before: readonly string[]): readonly string[] {
  return [...before, value];
}

function index(text: string): number {
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw new InvalidArgumentError("Expected the index of an event, a whole number.");
}
