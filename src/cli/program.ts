/** The commands and their options. What a command does stands in the module that it loads when it runs. */
import { resolve } from "node:path";
import { Argument, Command, InvalidArgumentError, Option } from "commander";
import type { AgentClient, TargetOptions } from "./client/agent-client.js";
import type { DemoFlags } from "./demo/demo.js";
import { exitCodes, exitCodesHelp } from "./errors.js";
import type { ForceQuorumFlags } from "./manage/force-quorum.js";
import type { ChangeOptions, Terminal } from "./output/terminal.js";
import { addExplainCommands, addToolCommands } from "./program-tools.js";
import { ownProgram, version } from "./run.js";
import type { WitnessFlags } from "./service/witness.js";
import type { JoinFlags } from "./setup/join.js";
import {
  addNodeOptions,
  configFileOption,
  type NodeFlags,
  nodeId,
  peers,
  wholeNumber,
  withDataDirectory,
} from "./setup/node-options.js";
import { parseRate, rateAdvice } from "./setup/rate.js";

type TargetFlags = TargetOptions & { readonly format?: string };
type ChangeFlags = TargetFlags & { readonly yes?: boolean; readonly dryRun?: boolean };

export function buildProgram(terminal: Terminal): Command {
  const program = new Command("pg_replica")
    .description("Consensus-driven failover for PostgreSQL")
    .version(version)
    .exitOverride()
    .showHelpAfterError("(pg_replica COMMAND --help shows the options)")
    .showSuggestionAfterError(true)
    .configureHelp({ subcommandTerm })
    .addHelpCommand(
      new Command("help").argument("[command]").description("the options of a command").helpGroup("Tools:"),
    )
    .commandsGroup("Looking:");
  addShowCommands(program, terminal);
  addExplainCommands(program, terminal, { withTarget, withFormat });
  program.commandsGroup("Changing the cluster:");
  addChangeCommands(program, terminal);
  program.commandsGroup("Making and running nodes (on their machines):");
  addNodeCommands(program, terminal);
  program.commandsGroup("Tools:");
  addToolCommands(program, terminal, { withTarget, withFormat });
  addInternalCommands(program);
  for (const command of program.commands) command.exitOverride().addHelpText("after", exitCodesHelp);
  return program;
}

/** "restart [node]": that every command has options is said once. */
function subcommandTerm(command: Command): string {
  const names = [command.name(), ...command.aliases()].join("|");
  const args = command.registeredArguments.map((one) => (one.required ? `<${one.name()}>` : `[${one.name()}]`));
  return [names, ...args].join(" ");
}

function withTarget(command: Command): Command {
  return command
    .option("-D, --pgdata <directory>", "data directory of a server on this machine", process.env.PGDATA)
    .option("--socket <path>", "the agent's socket (.s.pg_replica.PORT)")
    .option("--host <host[:raftport]>", "ask another node, through its raft_port (default: 7400)")
    .option("--secret-file <file>", "the cluster's secret (pg_replica.secret_file), for --host")
    .option("--tls-cert-file <file>", "certificate to show, for --host of a cluster with TLS")
    .option("--tls-key-file <file>", "its private key")
    .option("--tls-ca-file <file>", "who signs the nodes' certificates");
}

function withFormat(command: Command): Command {
  return command.option("-f, --format <format>", "pretty, json, yaml or tsv", "pretty");
}

function withChange(command: Command): Command {
  return command.option("--yes", "do not ask").option("--dry-run", "only say what would be done");
}

/** @throws InvalidArgumentError naming what was expected */
function copyRate(text: string): number {
  const rate = parseRate(text);
  if (rate !== null) return rate;
  throw new InvalidArgumentError(`Expected ${rateAdvice}.`);
}

const watchSeconds = wholeNumber(1, 3600);

interface ListFlags extends TargetFlags {
  readonly watch?: number | true;
}

function addShowCommands(program: Command, terminal: Terminal): void {
  const list = (name: string, description: string, topology: boolean) =>
    withTarget(withFormat(program.command(name).description(description)))
      .option("-w, --watch [seconds]", "show it again and again", watchSeconds)
      .action(async (flags: ListFlags) => {
        const { runList } = await import("./inspect/show.js");
        await runList(flags, { topology, watchSeconds: flags.watch === true ? 2 : (flags.watch ?? null) }, terminal);
      });
  list("list", "the members of the cluster and their state", false).alias("status");
  list("topology", "the same, the standbys below their primary", true);
  withTarget(withFormat(program.command("watch").description("list, refreshed")))
    .argument("[seconds]", "how often", watchSeconds, 2)
    .action(async (seconds: number, flags: TargetFlags) => {
      const { runList } = await import("./inspect/show.js");
      await runList(flags, { topology: false, watchSeconds: seconds }, terminal);
    });
  withTarget(
    withFormat(program.command("history").description("what happened: promotions, failovers, members")),
  ).action(async (flags: TargetFlags) => (await import("./inspect/show.js")).runHistory(flags, terminal));
  withTarget(program.command("uri").description("the URL by which clients always reach the primary"))
    .option("-d, --dbname <name>", "database", "postgres")
    .option("-U, --user <name>", "user name to put into the URL")
    .action(async (flags: TargetFlags & { readonly dbname: string; readonly user?: string }) =>
      (await import("./inspect/show.js")).runUri(flags, { dbname: flags.dbname, user: flags.user ?? null }, terminal),
    );
}

interface TimedFlags extends ChangeFlags {
  readonly timeout: number;
}

interface FailoverFlags extends TimedFlags {
  readonly candidate?: string;
  readonly allowDataLoss?: boolean;
  readonly scheduled?: string;
}

interface ReinitFlags extends TimedFlags {
  readonly wait?: boolean;
}

function changeOf(flags: ChangeFlags): ChangeOptions {
  return { yes: flags.yes === true, dryRun: flags.dryRun === true };
}

async function agentOf(flags: TargetOptions): Promise<AgentClient> {
  return (await import("./client/agent-client.js")).findAgent(flags);
}

function addChangeCommands(program: Command, terminal: Terminal): void {
  const failover = (kind: "switchover" | "failover", description: string) =>
    withChange(withTarget(program.command(kind).description(description)))
      .option("--candidate <node>", "the node that becomes primary (default: the most advanced)")
      .option("--timeout <seconds>", "how long to wait for the new primary", wholeNumber(1, 3600), 60);
  const run = async (kind: "switchover" | "failover", flags: FailoverFlags): Promise<void> => {
    const { runFailover } = await import("./manage/failover.js");
    const options = {
      ...changeOf(flags),
      candidate: flags.candidate ?? null,
      allowDataLoss: flags.allowDataLoss === true,
      deadlineMs: flags.timeout * 1000,
    };
    await runFailover(await agentOf(flags), { kind, ...options }, terminal);
  };
  failover("switchover", "hand over to a standby in good order, losing nothing")
    .option("--scheduled <time>", "at that time, as in 2030-01-31T03:00:00+01:00; flush takes it back")
    .action(async (flags: FailoverFlags) => {
      if (flags.scheduled === undefined) return run("switchover", flags);
      const { runSchedule } = await import("./manage/schedule.js");
      const options = { ...changeOf(flags), candidate: flags.candidate ?? null, at: flags.scheduled };
      await runSchedule(await agentOf(flags), options, terminal);
    });
  failover("failover", "replace the primary now (a switchover when it is healthy)")
    .option("--allow-data-loss", "also when committed transactions are lost by it")
    .action((flags: FailoverFlags) => run("failover", flags));
  const pause = (name: "pause" | "resume", description: string) =>
    withChange(withTarget(program.command(name).description(description))).action(async (flags: ChangeFlags) => {
      const { runPause } = await import("./manage/failover.js");
      await runPause(await agentOf(flags), name === "pause", changeOf(flags), terminal);
    });
  pause("pause", "no automatic failover until resume");
  pause("resume", "automatic failover again");
  const onOff = new Argument("<on|off>").choices(["on", "off"]);
  withChange(
    withTarget(
      program
        .command("maintenance")
        .description("take one node out for a while: not promoted, not waited for, no alerts")
        .addArgument(onOff)
        .argument("<node>"),
    ),
  ).action(async (wanted: "on" | "off", node: string, flags: ChangeFlags) => {
    const { runMaintenance } = await import("./manage/maintenance.js");
    await runMaintenance(await agentOf(flags), node, wanted === "on", changeOf(flags), terminal);
  });
  withChange(
    withTarget(program.command("add <dsn>").description("make a standby server that runs with pg_replica a member")),
  )
    .option("--timeout <seconds>", "how long to wait until it votes", wholeNumber(1, 86_400), 600)
    .action(async (dsn: string, flags: TimedFlags) => {
      const { runAdd } = await import("./manage/add.js");
      const options = { ...changeOf(flags), deadlineMs: flags.timeout * 1000 };
      await runAdd(await agentOf(flags), dsn, options, terminal);
    });
  withChange(withTarget(program.command("remove <node>").description("take a node out of the cluster for good")))
    .option("--force", "the primary too: another node takes over first")
    .option("--timeout <seconds>", "how long to wait until it is out", wholeNumber(1, 3600), 60)
    .action(async (node: string, flags: RemoveFlags) => {
      const { runRemove } = await import("./manage/remove.js");
      const options = { ...changeOf(flags), force: flags.force === true, deadlineMs: flags.timeout * 1000 };
      await runRemove(await agentOf(flags), node, options, terminal);
    });
  withChange(withTarget(program.command("flush").description("take back the switchover that is scheduled"))).action(
    async (flags: ChangeFlags) => {
      await (await import("./manage/schedule.js")).runFlush(await agentOf(flags), changeOf(flags), terminal);
    },
  );
  withTarget(
    program.command("reload [node]").description("have one server, or all of them, read its configuration again"),
  ).action(async (node: string | undefined, flags: TargetFlags) => {
    await (await import("./manage/node-change.js")).runReload(await agentOf(flags), node ?? null, terminal);
  });
  withChange(withTarget(program.command("reinit <node>").description("copy the primary anew to this standby")))
    .option("--wait", "until it streams again")
    .option("--timeout <seconds>", "with --wait: how long", wholeNumber(1, 604_800), 86_400)
    .action(async (node: string, flags: ReinitFlags) => {
      const options = { ...changeOf(flags), wait: flags.wait === true, deadlineMs: flags.timeout * 1000 };
      await (await import("./manage/node-change.js")).runReinit(await agentOf(flags), node, options, terminal);
    });
  withChange(withTarget(program.command("restart [node]").description("restart one server, or all of them in turn")))
    .option("--rolling", "every server: the standbys one by one, then a switchover, which restarts the old primary")
    .option("--pending", "with --rolling: only servers that wait for a restart")
    .option("--candidate <node>", "with --rolling: the standby that becomes primary")
    .option("--timeout <seconds>", "how long to wait for each server", wholeNumber(1, 3600), 120)
    .action(async (node: string | undefined, flags: RestartFlags) => {
      const { runRestart } = await import("./manage/restart.js");
      const options = {
        ...changeOf(flags),
        node: node ?? null,
        rolling: flags.rolling === true,
        pendingOnly: flags.pending === true,
        candidate: flags.candidate ?? null,
        deadlineMs: flags.timeout * 1000,
      };
      await runRestart(await agentOf(flags), options, terminal);
    });
}

interface RestartFlags extends TimedFlags {
  readonly rolling?: boolean;
  readonly pending?: boolean;
  readonly candidate?: string;
}

interface RemoveFlags extends TimedFlags {
  readonly force?: boolean;
}

function addNodeCommands(program: Command, terminal: Terminal): void {
  addNodeOptions(
    withDataDirectory(
      program.command("init").description("make the first node of a cluster, in an empty directory or of a database"),
    ),
  )
    .option("--superuser <name>", "name of the database superuser", "postgres")
    .option("--auth <method>", "how clients prove who they are (pg_hba.conf)", "scram-sha-256")
    .option("--pwfile <file>", "file with the superuser's password")
    .option(superviseFlag, superviseText)
    .action(async (flags: NodeFlags & SuperviseFlag) => {
      await (await import("./setup/init.js")).runInit(flags, terminal);
      if (startsAfterwards(flags)) await superviseNode({ ...flags, log: defaultLog(flags) });
    });
  addNodeOptions(
    withDataDirectory(
      program
        .command("join")
        .description("make another node: clone the primary into an empty directory, or adopt a standby"),
    ),
  )
    .requiredOption("--from <host:raftport>", "any node of the cluster")
    .option("--max-rate <rate>", "most data to copy in a second, as in 50MB (default: no limit)", copyRate)
    .option("--clone-command <command>", "restores the copy into $PG_REPLICA_TARGET, instead of pg_basebackup")
    .option("--clone-fallback", "with --clone-command: when its copy is of no use, pg_basebackup makes one")
    .option("--wait <seconds>", "how long to try when the cluster does not answer yet", wholeNumber(0, 86_400), 0)
    .option(superviseFlag, superviseText)
    .action(async (flags: JoinFlags & SuperviseFlag) => {
      await (await import("./setup/join.js")).runJoin(flags, terminal);
      if (startsAfterwards(flags)) await superviseNode({ ...flags, log: defaultLog(flags) });
    });
  withDataDirectory(program.command("prepare").description("run before each start of the server: rejoin if needed"))
    .addOption(configFileOption)
    .option("--state-dir <directory>", "pg_replica.state_dir (default: as configured)")
    .option("--max-rate <rate>", "most data to copy in a second (default: pg_replica.rebuild_max_rate)", copyRate)
    .addHelpText(
      "after",
      "\nFor prepare: 0 ready to start; 1 not ready, run it again (a source was not reachable, say);" +
        "\n             2 refused: an operator has to look (the message says at what).",
    )
    .action(async (flags: PrepareFlags) => (await import("./service/prepare.js")).runPrepare(flags, terminal));
  withDataDirectory(
    program.command("supervise").description("prepare and run the server, again and again (small setups)"),
  )
    .addOption(configFileOption)
    .option("--restart-delay-ms <ms>", "pause before a restart", wholeNumber(0, 60_000), defaultRestartDelayMs)
    .option("--log <file>", "append what the server says to this file")
    .action(superviseNode);
  addWitness(program);
  withChange(
    withDataDirectory(
      program.command("force-quorum").description("the majority is lost for good: this stopped node goes on alone"),
    ),
  )
    .addOption(configFileOption)
    .option("--state-dir <directory>", "pg_replica.state_dir (default: as configured)")
    .action(async (flags: ForceQuorumFlags) =>
      (await import("./manage/force-quorum.js")).runForceQuorum(flags, terminal),
    );
  program
    .command("demo")
    .description("a real three-node cluster on this machine until Ctrl-C")
    .option("--directory <directory>", "where to make it, empty or new (default: a temporary one)")
    .option("--bindir <directory>", "PostgreSQL's programs")
    .option("--failover", "kill the primary, twice, check what must hold, print the timeline and end")
    .option("--quorum", "in quorum mode: no acknowledged commit may be lost")
    .action(async (flags: DemoFlags) => (await import("./demo/demo.js")).runDemo(flags, terminal));
}

const superviseFlag = "--supervise";
const superviseText = "then run it, as the command supervise does, with its log in PGDATA.log";

interface SuperviseFlag {
  readonly supervise?: boolean;
}

function startsAfterwards(flags: NodeFlags & SuperviseFlag): boolean {
  return flags.supervise === true && flags.dryRun !== true;
}

function defaultLog({ pgdata }: NodeFlags): string {
  return `${resolve(pgdata)}.log`;
}

async function superviseNode(flags: {
  readonly pgdata: string;
  readonly bindir?: string;
  readonly configFile?: string;
  readonly restartDelayMs?: number;
  readonly log?: string;
}): Promise<void> {
  const [{ supervise }, { findBindir }] = await Promise.all([
    import("./service/supervise.js"),
    import("./setup/bindir.js"),
  ]);
  process.exitCode = await supervise({
    pgdata: flags.pgdata,
    bindir: findBindir(flags.bindir),
    configFile: flags.configFile,
    restartDelayMs: flags.restartDelayMs ?? defaultRestartDelayMs,
    logFile: flags.log ?? null,
    self: ownProgram(),
  });
}

const defaultRestartDelayMs = 500;

/** Each option also from the environment, so that a unit's EnvironmentFile can be the configuration. */
function addWitness(program: Command): void {
  const option = (flags: string, description: string, name: string) =>
    new Option(flags, description).env(`PG_REPLICA_${name}`);
  program
    .command("witness")
    .description("run a voter without data: no PostgreSQL, for two data nodes")
    .addOption(option("--state-dir <directory>", "its own state", "STATE_DIR").makeOptionMandatory())
    .addOption(
      option("--node-id <name>", "stable name of this node", "NODE_ID").argParser(nodeId).makeOptionMandatory(),
    )
    .addOption(
      option("--peers <list>", "all nodes, this one too: name=host:raftport,...", "PEERS")
        .argParser(peers)
        .makeOptionMandatory(),
    )
    .addOption(
      option("--raft-port <port>", "port on which the nodes' agents talk", "RAFT_PORT")
        .argParser(wholeNumber(1, 65535))
        .default(7400),
    )
    .addOption(
      option("--http-port <port>", "port of health checks and metrics, 0: off", "HTTP_PORT")
        .argParser(wholeNumber(0, 65535))
        .default(8008),
    )
    .addOption(option("--listen-addresses <list>", "addresses on which it listens", "LISTEN_ADDRESSES").default("*"))
    .addOption(option("--secret-file <file>", "file with the secret that all nodes share", "SECRET_FILE"))
    .addOption(option("--http-token-file <file>", "as pg_replica.http_token_file", "HTTP_TOKEN_FILE"))
    .addOption(option("--http-tls-cert-file <file>", "as pg_replica.http_tls_cert_file", "HTTP_TLS_CERT_FILE"))
    .addOption(option("--http-tls-key-file <file>", "as pg_replica.http_tls_key_file", "HTTP_TLS_KEY_FILE"))
    .addOption(option("--http-tls-ca-file <file>", "as pg_replica.http_tls_ca_file", "HTTP_TLS_CA_FILE"))
    .addOption(option("--http-protect-reads", "as pg_replica.http_protect_reads = on", "HTTP_PROTECT_READS"))
    .addOption(option("--tls-cert-file <file>", "certificate of this node", "TLS_CERT_FILE"))
    .addOption(option("--tls-key-file <file>", "its private key", "TLS_KEY_FILE"))
    .addOption(option("--tls-ca-file <file>", "who signs the nodes' certificates", "TLS_CA_FILE"))
    .addOption(option("--log-level <level>", "debug, info, warning or error", "LOG_LEVEL").default("info"))
    .addOption(
      option("--maximum-lag-on-failover <bytes>", "as pg_replica.maximum_lag_on_failover", "MAXIMUM_LAG_ON_FAILOVER")
        .argParser(wholeNumber(0, 2_147_483_647))
        .default(1024 * 1024),
    )
    .action(async (flags: WitnessFlags) => (await import("./service/witness.js")).runWitnessCommand(flags));
}

export interface PrepareFlags {
  readonly pgdata: string;
  readonly bindir?: string;
  readonly stateDir?: string;
  readonly configFile?: string;
  readonly maxRate?: number;
}

function addInternalCommands(program: Command): void {
  program
    .command("agent", { hidden: true })
    .description("the agent; started by the server's background worker")
    .action(async () => (await import("../agent/process/main.js")).runAgent());
  program
    .command("stand-in <state-directory>", { hidden: true })
    .description("votes for a node whose server is being rewound or copied, or does not start; started by prepare")
    .option("--while-missed", "end as soon as the others are a majority without this node")
    .action(async (stateDir: string, { whileMissed }: { whileMissed?: true }) => {
      const { runVoteOnlyAgent } = await import("../agent/process/vote-only.js");
      await runVoteOnlyAgent(stateDir, whileMissed ? "start" : "rejoin", exitCodes.refused);
    });
}
