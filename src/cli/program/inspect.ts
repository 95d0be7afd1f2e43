/** Commands that show the state of the cluster. */
import type { Command } from "commander";
import type { TargetOptions } from "../client/agent-client.js";
import type { DoctorFlags } from "../inspect/doctor.js";
import { agentOf, type TargetFlags, withFormat, withTarget } from "../options/options.js";
import { collectList, keyword, keywordOption, seconds, wholeNumber } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";
import { addressNames, driverNames, type UriOptions } from "../routing/uri-options.js";

export function addInspectCommands(program: Command, terminal: Terminal): void {
  addShowCommands(program, terminal);
  addExplainCommands(program, terminal);
}

const watchSeconds = seconds(1, 3600);
const sslModes = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];

interface ListFlags extends TargetFlags {
  readonly watch?: number | true;
}

function addShowCommands(program: Command, terminal: Terminal): void {
  const list = (name: string, description: string, topology: boolean) =>
    withTarget(withFormat(program.command(name).description(description)))
      .option("-w, --watch [seconds]", "refresh at this interval (default: 2)", watchSeconds)
      .action(async (flags: ListFlags) => {
        const { runList } = await import("../inspect/show.js");
        await runList(flags, { topology, watchSeconds: flags.watch === true ? 2 : (flags.watch ?? null) }, terminal);
      });
  list("list", "show the cluster members and their state", false).alias("status");
  list("topology", "show the members as a replication tree", true);
  withTarget(withFormat(program.command("watch").description("show the member list and keep refreshing it")))
    .argument("[seconds]", "refresh interval", watchSeconds, 2)
    .action(async (interval: number, flags: TargetFlags) => {
      const { runList } = await import("../inspect/show.js");
      await runList(flags, { topology: false, watchSeconds: interval }, terminal);
    });
  withTarget(
    withFormat(program.command("history").description("show past failovers, switchovers and membership changes")),
  ).action(async (flags: TargetFlags) => (await import("../inspect/show.js")).runHistory(flags, terminal));
  withTarget(program.command("uri").description("print a connection URI for an application"))
    .option("-d, --dbname <name>", "database name to include in the URI", "postgres")
    .option("-U, --user <name>", "user name to include in the URI")
    .addOption(keywordOption("--driver <driver>", "client library", driverNames))
    .addOption(
      keywordOption(
        "--address <kind>",
        "connect through the proxies instead of directly to the nodes",
        addressNames,
      ).default(undefined),
    )
    .option(
      "--proxy <hosts>",
      "the proxies to list, as HOST or HOST:PORT (default: those that the node knows)",
      collectList,
    )
    .option(
      "--socket-timeout <seconds>",
      "give up on a silent server after this time, even if it is only slow (default: never)",
      seconds(0, 32_767),
    )
    .option(
      "--connect-timeout <seconds>",
      "give up on a host after this time; 0 disables (default: 20, or the driver's own for JDBC and for one proxy)",
      seconds(0, 32_767),
    )
    .addOption(
      keywordOption(
        "--sslmode <mode>",
        "TLS mode (default: verify the server, if the nodes verify one another)",
        sslModes,
      ).default(undefined),
    )
    .option(
      "--sslrootcert <location>",
      "path of the CA certificate on the client (default: a local proxy's copy, or else the nodes' path)",
    )
    .action(async (flags: TargetFlags & UriOptions) =>
      (await import("../routing/uri.js")).runUri(await agentOf(flags), flags, terminal),
    );
}

function addExplainCommands(program: Command, terminal: Terminal): void {
  withTarget(
    withFormat(
      program.command("explain").description("explain the cluster's state and why it did or did not fail over"),
    ),
  ).action(async (flags: TargetFlags) => (await import("../inspect/explain.js")).runExplain(flags, terminal));
  withTarget(
    withFormat(program.command("doctor").description("check that writes, a failover and a restore would work")),
  )
    .option("--strict", "also fail on warnings and on checks that could not run")
    .addHelpText("after", "\nExits with status 2 if it finds an error.")
    .action(async (flags: DoctorFlags) => (await import("../inspect/doctor.js")).runDoctor(flags, terminal));
  withTarget(program.command("events").description("print the cluster's events, one per line"))
    .option("-f, --format <format>", "output format: pretty or json", keyword, "pretty")
    .option("--follow", "wait for new events; without --since, skip past events")
    .option("--since <index>", "show only events after this index", wholeNumber(0, Number.MAX_SAFE_INTEGER))
    .action(async (flags: TargetOptions & EventFlags) => {
      const options = { format: flags.format, follow: flags.follow === true, since: flags.since ?? null };
      await (await import("../inspect/events.js")).runEvents(flags, options, terminal);
    });
}

interface EventFlags {
  readonly format: string;
  readonly follow?: boolean;
  readonly since?: number;
}
