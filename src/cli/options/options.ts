/** Options that several commands share. */

import { type Command, Option } from "commander";
import { activeConfigFile } from "../../postgres/config/active-file.js";
import type { AgentClient, TargetOptions } from "../client/agent-client.js";
import type { ChangeOptions } from "../output/terminal.js";
import { absolutePath } from "./paths.js";

export type TargetFlags = TargetOptions & { readonly format?: string };
export type ChangeFlags = TargetFlags & { readonly yes?: boolean; readonly dryRun?: boolean };

export interface TimedFlags extends ChangeFlags {
  readonly timeout: number;
}

export interface PrepareFlags {
  readonly pgdata: string;
  readonly bindir?: string;
  readonly stateDir?: string;
  readonly configFile?: string;
  readonly maxRate?: number;
}

export const connectionGroup = "Connection options:";

export function withTarget(command: Command): Command {
  const options = [
    new Option("-D, --pgdata <directory>", "data directory of a local node").default(process.env.PGDATA),
    new Option("--socket <path>", "socket of a local agent (.s.pg_replica.PORT)"),
    new Option("--host <host[:raftport]>", "connect to a remote node's Raft port (default port: 7400)"),
    new Option("--secret-file <file>", "with --host: file containing the cluster secret"),
    new Option("--tls-cert-file <file>", "with --host: TLS client certificate"),
    new Option("--tls-key-file <file>", "private key for --tls-cert-file"),
    new Option("--tls-ca-file <file>", "CA certificate that signed the node certificates"),
  ];
  for (const option of options) command.addOption(option.helpGroup(connectionGroup));
  return command;
}

export function withFormat(command: Command): Command {
  return command.option("-f, --format <format>", "output format: pretty, json, yaml or tsv", "pretty");
}

export function withChange(command: Command): Command {
  return command
    .option("-y, --yes", "do not prompt for confirmation")
    .option("--dry-run", "run the checks and show the plan, but change nothing");
}

export function changeOf(flags: ChangeFlags): ChangeOptions {
  return { yes: flags.yes === true, dryRun: flags.dryRun === true };
}

export async function agentOf(flags: TargetOptions): Promise<AgentClient> {
  return (await import("../client/agent-client.js")).findAgent(flags);
}

/** The path is made absolute because PostgreSQL's programs run in the data directory. */
export const configFileOption = new Option(
  "--config-file <file>",
  "path of postgresql.conf, if it is outside the data directory",
).argParser((path) => activeConfigFile(absolutePath(path)));

/** Adds -D, which defaults to PGDATA. An empty PGDATA is ignored because it would mean the current directory. */
export function withDataDirectory(command: Command): Command {
  return command
    .option("--bindir <directory>", "directory of the PostgreSQL executables (default: detected)")
    .requiredOption("-D, --pgdata <directory>", "data directory", process.env.PGDATA || undefined);
}

export const otherArchitectureOption = new Option(
  "--allow-other-architecture",
  "accept data from another CPU architecture, on which some indexes depend",
);
