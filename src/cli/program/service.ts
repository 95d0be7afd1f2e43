/** Commands that run or recover a node on its own host. */

import { resolve } from "node:path";
import { type Command, Option } from "commander";
import type { ConfirmCopyFlags } from "../copy/confirm-copy.js";
import type { ConfirmMoveFlags } from "../copy/confirm-move.js";
import { exitCodes } from "../errors.js";
import type { ForceQuorumFlags } from "../manage/force-quorum.js";
import { nodeId, normalizePeers, siteName } from "../node/peers.js";
import { configFileOption, type PrepareFlags, withChange, withDataDirectory } from "../options/options.js";
import { bytes, isEnabledInEnvironment, keyword, milliseconds, transferRate, wholeNumber } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";
import { ownProgram } from "../run.js";
import type { WitnessFlags } from "../service/witness.js";

export function addServiceCommands(program: Command, terminal: Terminal): void {
  withDataDirectory(
    program.command("prepare").description("prepare a stopped node to start, rewinding or re-cloning it if needed"),
  )
    .addOption(configFileOption)
    .option("--state-dir <directory>", "state directory (default: pg_replica.state_dir)")
    .option(
      "--max-rate <rate>",
      "maximum transfer rate per second (default: pg_replica.rebuild_max_rate)",
      transferRate,
    )
    .addHelpText(
      "after",
      "\nExits with status 0 if the server can start, 1 if prepare should be run again," +
        "\nand 2 if an operator must fix the reported problem first.",
    )
    .action(async (flags: PrepareFlags) => (await import("../service/prepare.js")).runPrepare(flags, terminal));
  withDataDirectory(
    program.command("supervise").description("run the server in the foreground and restart it when it exits"),
  )
    .addOption(configFileOption)
    .option(
      "--restart-delay-ms <ms>",
      "delay before a restart that was not requested",
      milliseconds(0, 60_000),
      defaultRestartDelayMs,
    )
    .option("--log <file>", "append the server's output to this file")
    .action(superviseNode);
  addWitness(program);
  withChange(program.command("confirm-move").description("let a node use its files on another disk or machine"))
    .option("--bindir <directory>", "directory of the PostgreSQL executables (default: detected)")
    .option("-D, --pgdata <directory>", "data directory", process.env.PGDATA || undefined)
    .addOption(configFileOption)
    .option("--state-dir <directory>", "state directory (default: pg_replica.state_dir)")
    .action(async (flags: ConfirmMoveFlags) =>
      (await import("../copy/confirm-move.js")).runConfirmMove(flags, terminal),
    );
  withChange(program.command("confirm-copy").description("make a cloned machine or disk a cluster of its own"))
    .option("--bindir <directory>", "directory of the PostgreSQL executables (default: detected)")
    .option("-D, --pgdata <directory>", "data directory", process.env.PGDATA || undefined)
    .option("--address <host>", "IP address or host name of the copy (default: detected)")
    .option("--force", "continue although the node appears to be the original")
    .action(async (flags: ConfirmCopyFlags) =>
      (await import("../copy/confirm-copy.js")).runConfirmCopy(flags, terminal),
    );
  withChange(
    withDataDirectory(
      program
        .command("force-quorum")
        .description("make this stopped node the only member after permanent loss of the majority"),
    ),
  )
    .addOption(configFileOption)
    .option("--state-dir <directory>", "state directory (default: pg_replica.state_dir)")
    .option("--revoke-pooler-keys", "revoke all proxy keys, because this node may have missed a revocation")
    .action(async (flags: ForceQuorumFlags) =>
      (await import("../manage/force-quorum.js")).runForceQuorum(flags, terminal),
    );
}

export async function superviseNode(flags: {
  readonly pgdata: string;
  readonly bindir?: string;
  readonly configFile?: string;
  readonly restartDelayMs?: number;
  readonly log?: string;
}): Promise<void> {
  const [{ supervise }, { findNodeBindir }] = await Promise.all([
    import("../service/supervise.js"),
    import("../node/bindir.js"),
  ]);
  process.exitCode = await supervise({
    // The supervisor may have to leave the working directory.
    pgdata: resolve(flags.pgdata),
    bindir: findNodeBindir(flags.pgdata, flags.bindir),
    configFile: flags.configFile,
    restartDelayMs: flags.restartDelayMs ?? defaultRestartDelayMs,
    logFile: flags.log ? resolve(flags.log) : null,
    self: ownProgram(),
  });
}

const defaultRestartDelayMs = 500;

/** Every option can also be set in the environment, so that a systemd EnvironmentFile can configure the witness. */
function addWitness(program: Command): void {
  const option = (flags: string, description: string, name: string) =>
    new Option(flags, description).env(`PG_REPLICA_${name}`);
  program
    .command("witness")
    .description("run a voting member that holds no data and needs no PostgreSQL")
    .addOption(
      option("--state-dir <directory>", "directory for the witness's Raft state", "STATE_DIR").makeOptionMandatory(),
    )
    .addOption(
      option("--node-id <name>", "permanent name of this node", "NODE_ID").argParser(nodeId).makeOptionMandatory(),
    )
    .addOption(option("--site <name>", "data center or zone that this node runs in", "SITE").argParser(siteName))
    .addOption(
      option(
        "--peers <list>",
        "all nodes, including this one: name=host[:raftport],...",
        "PEERS",
      ).makeOptionMandatory(),
    )
    .addOption(
      option("--raft-port <port>", "port for connections between agents", "RAFT_PORT")
        .argParser(wholeNumber(1, 65535))
        .default(7400),
    )
    .addOption(
      option("--http-port <port>", "port for health checks, metrics and the HTTP API; 0 disables it", "HTTP_PORT")
        .argParser(wholeNumber(0, 65535))
        .default(8008),
    )
    .addOption(option("--listen-addresses <list>", "addresses to listen on", "LISTEN_ADDRESSES").default("*"))
    .addOption(option("--secret-file <file>", "file containing the cluster secret", "SECRET_FILE"))
    .addOption(
      option("--http-token-file <file>", "file containing the token that authorizes HTTP requests", "HTTP_TOKEN_FILE"),
    )
    .addOption(option("--http-tls-cert-file <file>", "server certificate for HTTPS", "HTTP_TLS_CERT_FILE"))
    .addOption(option("--http-tls-key-file <file>", "private key for --http-tls-cert-file", "HTTP_TLS_KEY_FILE"))
    .addOption(option("--http-tls-ca-file <file>", "CA certificate for verifying HTTPS clients", "HTTP_TLS_CA_FILE"))
    .addOption(
      option(
        "--http-protect-reads",
        "require authentication for HTTP reads other than health checks",
        "HTTP_PROTECT_READS",
      ),
    )
    .addOption(
      option("--tls-cert-file <file>", "this node's certificate for connections between agents", "TLS_CERT_FILE"),
    )
    .addOption(option("--tls-key-file <file>", "private key for --tls-cert-file", "TLS_KEY_FILE"))
    .addOption(option("--tls-ca-file <file>", "CA certificate that signed the node certificates", "TLS_CA_FILE"))
    .addOption(
      option("--log-level <level>", "debug, info, warning or error", "LOG_LEVEL").argParser(keyword).default("info"),
    )
    .addOption(
      option(
        "--maximum-lag-on-failover <bytes>",
        "maximum lag of a standby that is promoted automatically",
        "MAXIMUM_LAG_ON_FAILOVER",
      ).argParser(bytes(0, 2_147_483_647)),
    )
    .addOption(
      option(
        "--maximum-lag-time-on-failover <ms>",
        "maximum age of the commits that such a standby lacks",
        "MAXIMUM_LAG_TIME_ON_FAILOVER",
      ).argParser(milliseconds(0, 86_400_000)),
    )
    .action(async (flags: WitnessFlags, command: Command) => {
      // Commander enables a switch whenever its variable exists, even if the value is "off".
      const httpProtectReads =
        command.getOptionValueSource("httpProtectReads") === "cli" ||
        isEnabledInEnvironment("PG_REPLICA_HTTP_PROTECT_READS");
      const peers = normalizePeers(flags.peers, flags.raftPort);
      await (await import("../service/witness.js")).runWitnessCommand({ ...flags, peers, httpProtectReads });
    });
}

export function addInternalCommands(program: Command): void {
  program
    .command("agent", { hidden: true })
    .description("run the agent (started by the background worker)")
    .action(async () => {
      const { builtInParts } = await import("../../agent/adapters/built-in-parts.js");
      await (await import("../../agent/adapters/main.js")).runAgent(() => builtInParts);
    });
  program
    .command("stand-in <state-directory> <question>", { hidden: true })
    .description("vote for a node while its server cannot run (started by prepare)")
    .action(async (stateDir: string, question: string) => {
      const { runVoteOnlyAgent } = await import("../../agent/adapters/vote-only.js");
      await runVoteOnlyAgent(stateDir, JSON.parse(question), exitCodes.refused);
    });
}
