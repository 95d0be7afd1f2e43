/** Commands that create a node. */

import { resolve } from "node:path";
import { type Command, Option } from "commander";
import type { DiscoverFlags } from "../node/discover.js";
import { withInitdbOptions } from "../node/initdb-options.js";
import type { JoinFlags } from "../node/join.js";
import { addNodeOptions, authMethod, type NodeFlags } from "../node/node-options.js";
import { nodeId } from "../node/peers.js";
import { otherArchitectureOption, withDataDirectory } from "../options/options.js";
import { seconds, transferRate, wholeNumber } from "../options/values.js";
import type { Terminal } from "../output/terminal.js";
import { superviseNode } from "./service.js";
import { withUpstream } from "./standby.js";

export function addSetupCommands(program: Command, terminal: Terminal): void {
  const init = program.command("init").description("create a cluster from an empty directory or an existing primary");
  withUpstream(addNodeOptions(withDataDirectory(init)))
    .option(
      "--clone-command <command>",
      "for a standby cluster: shell command that restores a backup into $PG_REPLICA_TARGET",
    )
    .option("--max-rate <rate>", "for a standby cluster: maximum transfer rate per second, such as 50MB", transferRate)
    .addOption(otherArchitectureOption)
    .option("--superuser <name>", "name of the database superuser", "postgres")
    .option("--auth <method>", "authentication method for pg_hba.conf", authMethod, "scram-sha-256")
    .option("--pwfile <file>", "file containing the superuser's password")
    .option(superviseFlag, superviseText)
    .action(async (flags: NodeFlags & SuperviseFlag) => {
      await (await import("../node/init.js")).runInit(flags, terminal);
      if (startsAfterwards(flags)) await superviseNode({ ...flags, log: defaultLog(flags) });
    });
  withInitdbOptions(init);
  addNodeOptions(
    withDataDirectory(
      program.command("join").description("join a cluster by cloning the primary or adopting an existing standby"),
    ),
  )
    .requiredOption("--from <host[:raftport]>", "Raft address of any cluster member (default port: 7400)")
    .option("--auth <method>", "authentication method for new pg_hba.conf entries", authMethod, "scram-sha-256")
    .option("--max-rate <rate>", "maximum transfer rate per second, such as 50MB (default: no limit)", transferRate)
    .option(
      "--clone-command <command>",
      "shell command that restores a backup into $PG_REPLICA_TARGET (default: use pg_basebackup)",
    )
    .option("--clone-fallback", "use pg_basebackup if --clone-command does not produce a usable clone")
    .addOption(
      new Option(
        "--from-repository",
        "clone the newest backup instead of the primary; resumes if interrupted",
      ).conflicts(["cloneCommand", "maxRate"]),
    )
    .addOption(otherArchitectureOption)
    .option("--wait <seconds>", "how long to retry if the cluster is not available yet", seconds(0, 86_400), 0)
    .option(superviseFlag, superviseText)
    .action(async (flags: JoinFlags & SuperviseFlag) => {
      await (await import("../node/join.js")).runJoin(flags, terminal);
      if (startsAfterwards(flags)) await superviseNode({ ...flags, log: defaultLog(flags) });
    });
  program
    .command("discover")
    .description("wait until a node without data can join or create a cluster, and print the address to join")
    .requiredOption("--node-id <name>", "name of this node", nodeId)
    .requiredOption("--peers <list>", "all nodes, including this one: name=host[:raftport],...")
    .option(
      "--first",
      "let this node create the cluster: exit without an address once all other nodes report that they have no data",
    )
    .option("--from <host[:raftport]>", "another Raft address to ask")
    .option("--raft-port <port>", "port on which to answer the first node", wholeNumber(1, 65535), 7400)
    .option("--listen-addresses <list>", "addresses to listen on", "*")
    .option("--secret-file <file>", "file containing the cluster secret")
    .option("--tls-cert-file <file>", "certificate for connections between agents")
    .option("--tls-key-file <file>", "private key for --tls-cert-file")
    .option("--tls-ca-file <file>", "CA certificate that signed the node certificates")
    .action(async (flags: DiscoverFlags) => (await import("../node/discover.js")).runDiscover(flags, terminal));
}

const superviseFlag = "--supervise";
const superviseText = "afterwards, run the server in the foreground as supervise does, logging to PGDATA.log";

interface SuperviseFlag {
  readonly supervise?: boolean;
}

function startsAfterwards(flags: NodeFlags & SuperviseFlag): boolean {
  return flags.supervise === true && flags.dryRun !== true;
}

function defaultLog({ pgdata }: NodeFlags): string {
  return `${resolve(pgdata)}.log`;
}
