/** `setup` and `leave`, and the commands for the tokens and certificates of a cluster that it created. */

import { existsSync } from "node:fs";
import { type Command, InvalidArgumentError, Option } from "commander";
import { parseDocument } from "../../control/config/input.js";
import { maxTokenLifetimeSeconds, maxTokenUses } from "../../control/membership/join-tokens.js";
import { CliError, describeError } from "../errors.js";
import { cliFeatures } from "../features.js";
import type { LeaveFlags } from "../leave/leave.js";
import { withInitdbOptions } from "../node/initdb-options.js";
import { setting } from "../node/node-options.js";
import { movedPeers, nodeId, siteName } from "../node/peers.js";
import {
  agentOf,
  otherArchitectureOption,
  type TargetFlags,
  withChange,
  withFormat,
  withTarget,
} from "../options/options.js";
import { absolutePath } from "../options/paths.js";
import { seconds, transferRate, wholeNumber } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";
import type { Adviser } from "../run.js";
import type { SetupFlags } from "../setup/flags.js";

export function addMachineCommands(program: Command, terminal: Terminal): void {
  addSetup(program, terminal);
  addLeave(program, terminal);
  addTokenCommands(program.command("token").description("create, list and revoke join tokens"), terminal);
  const certificate = program.command("certificate").description("renew a certificate issued by setup");
  withTarget(certificate.command("renew").description("renew this node's certificate now, without a restart")).action(
    async (flags: TargetFlags) => {
      terminal.print(`the new certificate expires at ${await (await agentOf(flags)).call("renewCertificate")}`);
    },
  );
}

/** Makes the node that `setup` or a container created, if there is one, the default target of the other commands. */
export function withMachineDefaults(program: Command): Command {
  return program.hook("preSubcommand", async (_, command) => {
    if (command.options.length + command.commands.length === 0) return;
    if (existsSync("/etc/pg_replica/setup.json"))
      (await import("../setup/defaults.js")).applyMachineDefaults(command, program.args.slice(1));
    else if (existsSync("/usr/local/bin/pg_replica-entrypoint"))
      (await import("../container/defaults.js")).applyContainerDefaults(command);
  });
}

/** Explains the failure of any command that asks a local agent by the state of its node. */
export function localAdviser(program: Command): Adviser {
  let command = program;
  program.hook("preAction", (_, leaf) => {
    command = leaf;
  });
  return async (error) => {
    const target = command.opts<TargetFlags>();
    const isLocal = target.host === undefined && command.options.some(({ long }) => long === "--socket");
    if (!isLocal || !(error instanceof CliError)) return error;
    return (await import("../setup/local-node.js")).withLocalAdvice(error, target);
  };
}

function addSetup(program: Command, terminal: Terminal): void {
  const setup = program
    .command("setup")
    .description("make this machine a node, with TLS, passwords and a running service")
    .optionsGroup("Usual options:")
    .option("--join <token>", 'join an existing cluster; "-" reads the token from standard input')
    .addOption(new Option("--join-file <file>", "join with the token in this file").conflicts("join"))
    .addOption(
      new Option(
        "--follow <token>",
        'create a standby cluster of the cluster that issued the token; accepts "-"',
      ).conflicts(["join", "joinFile", "witness", "adopt", "restore"]),
    )
    .addOption(
      new Option("--witness", "join as a voter without data").conflicts(["adopt", "pgdata", "port", "set", "maxRate"]),
    )
    .addOption(
      new Option("--name <name>", "name of the new cluster").argParser(clusterName).conflicts(["join", "joinFile"]),
    )
    .option("--node-id <name>", "permanent name of this node (default: the host name)", nodeId)
    .option("--address <host>", "IP address or host name that nodes and clients connect to (default: detected)")
    .option("-D, --pgdata <directory>", "data directory (default: ~postgres/pg_replica)", directory)
    .helpOption("-h, --help", "display help for command");
  withFormat(withChange(setup))
    .optionsGroup("Options for this node:")
    .option("--site <name>", "data center or zone that this node runs in", siteName)
    .addOption(
      new Option("--waldir <directory>", "separate directory for this node's WAL")
        .argParser(directory)
        .conflicts(["adopt", "witness"]),
    )
    .option("--bindir <directory>", "directory of the PostgreSQL executables (default: detected)", directory)
    .option("--port <port>", "PostgreSQL port (default: 5432)", wholeNumber(1, 65535))
    .option("--raft-port <port>", "port for connections between agents (default: 7400)", wholeNumber(1, 65535))
    .option("--http-port <port>", "port for health checks; 0 disables it (default: 8008)", wholeNumber(0, 65535))
    .addOption(
      new Option("--peers <list>", "on an existing node: the new addresses of several nodes, as name=host,...")
        .argParser(movedPeers)
        .conflicts(["address", "raftPort", "follow"]),
    )
    .option("--set <name=value>", "set a server parameter (can be repeated)", setting)
    .option("--no-memory-sizing", "keep PostgreSQL's memory settings instead of sizing them for this machine")
    .addOption(otherArchitectureOption)
    .option("--max-rate <rate>", "maximum rate of the clone per second, such as 50MB (default: no limit)", transferRate)
    .option("--timeout <seconds>", "how long to wait for the started node without progress", seconds(1, 86_400), 120)
    .option("--no-token", "do not create and print a join token for the next nodes")
    .optionsGroup("Options for an existing database:")
    .option("--adopt [cluster]", "take over a Debian cluster such as 15/main, or the stopped server in -D")
    .addOption(
      new Option("--from-patroni [file]", "take over the running Patroni node; the file chooses among several")
        .argParser(absolutePath)
        .conflicts(["adopt", "follow", "witness", "restore", "pgdata", "waldir", "nodeId"]),
    )
    .option(
      "--replace-certificate",
      "with --adopt or --from-patroni: replace the server's own TLS certificate and client CA",
    )
    .optionsGroup("Options for your own certificates:")
    .option("--tls-ca-file <file>", "your CA's certificate and its chain up to the root (default: create a CA)")
    .option("--tls-ca-key-file <file>", "your CA's private key, to issue and renew node certificates with")
    .option("--tls-cert-file <file>", "this node's certificate, if you issue and renew them yourself")
    .option("--tls-key-file <file>", "private key for --tls-cert-file")
    .addHelpText(
      "after",
      '\nRun "pg_replica setup" as root on the first machine. It prints the command for the others.\nOn an existing node, --address, --peers and the port options change its addresses and ports.\nIf the node has been removed, --join adds it again.',
    );
  for (const feature of cliFeatures.parts) feature.setupOptions?.(setup);
  withInitdbOptions(setup).action(async (flags: SetupFlags) =>
    (await import("../setup/setup.js")).runSetup(flags, terminal),
  );
  program
    .command("setup-step", { hidden: true })
    .description("run steps as the server's user (started by setup)")
    .action(async () => (await import("../setup/steps.js")).runStep(terminal));
  program
    .command("container-witness", { hidden: true })
    .description("make a container's volume a witness (started by the image's entry point)")
    .action(async () => (await import("../container/witness.js")).runContainerWitness(terminal));
  program
    .command("container-restored <pgdata>", { hidden: true })
    .description("finish a container's restore once its server runs (started by the image's entry point)")
    .action(async (pgdata: string) => (await import("../container/restore.js")).runContainerRestored(pgdata, terminal));
  program
    .command("container-node [arguments...]", { hidden: true })
    .description("make a container's volume a node (started by the image's entry point)")
    .requiredOption("--script-runner <file>", "program that runs the init scripts")
    .action(async (args: string[], { scriptRunner }: { readonly scriptRunner: string }) =>
      (await import("../container/container.js")).runContainerNode(args, scriptRunner, terminal),
    );
  program
    .command("container-stop <pgdata> [staying...]", { hidden: true })
    .description("switch over, and leave unless this node is among those that stay (started by the Helm chart)")
    .action(async (pgdata: string, staying: string[]) =>
      (await import("../container/stop.js")).runContainerStop(pgdata, staying, terminal),
    );
}

function addLeave(program: Command, terminal: Terminal): void {
  const leave = program
    .command("leave")
    .description("turn this machine's node into an ordinary PostgreSQL server, and remove its proxies")
    .option("-D, --pgdata <directory>", "data directory of a node that setup did not create", process.env.PGDATA)
    .option("--bindir <directory>", "directory of the PostgreSQL executables (default: detected)", directory)
    .option("--pooled-port <port>", "remove only the proxies with this pooled port", wholeNumber(1, 65535))
    .option("--force", "leave as a read-only server even if the node is stopped, cut off or not streaming")
    .option("--timeout <seconds>", "how long to wait for the removal, and for the server", seconds(1, 86_400), 120)
    .addHelpText("after", "\nRun it as root on every machine, the primary last.");
  withChange(leave).action(async (flags: LeaveFlags) => (await import("../leave/leave.js")).runLeave(flags, terminal));
  program
    .command("leave-step", { hidden: true })
    .description("run steps as the server's user (started by leave)")
    .action(async () => (await import("../leave/detach.js")).runLeaveStep(terminal));
}

function clusterName(name: string): string {
  try {
    parseDocument({ name });
    return name;
  } catch (error) {
    throw new InvalidArgumentError(describeError(error));
  }
}

function directory(text: string): string {
  if (text === "" || /\p{Cc}/u.test(text)) throw new InvalidArgumentError("Expected the path of a directory.");
  return absolutePath(text);
}

function addTokenCommands(token: Command, terminal: Terminal): void {
  const create = token.command("create").description('print a new token for "pg_replica setup --join" or "--follow"');
  withTarget(withFormat(create))
    .option("--ttl <seconds>", "how long it is valid, such as 10min or 2h", seconds(1, maxTokenLifetimeSeconds), 3600)
    .option("--uses <count>", "how many machines can join with it", wholeNumber(1, maxTokenUses), 1)
    .action(async ({ ttl, uses, ...flags }: TargetFlags & { readonly ttl: number; readonly uses: number }) => {
      const { runTokenCreate } = await import("../setup/tokens.js");
      await runTokenCreate(await agentOf(flags), { ttl, uses }, flags.format ?? "pretty", terminal);
    });
  withTarget(withFormat(token.command("list").description("show the tokens, without their secrets"))).action(
    async (flags: TargetFlags) =>
      (await import("../setup/tokens.js")).runTokenList(await agentOf(flags), flags.format ?? "pretty", terminal),
  );
  withTarget(token.command("revoke <id>").description("revoke a token, given its ID or its text")).action(
    async (id: string, flags: TargetFlags) =>
      (await import("../setup/tokens.js")).runTokenRevoke(await agentOf(flags), id, terminal),
  );
}
