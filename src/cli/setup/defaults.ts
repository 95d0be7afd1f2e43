/** Makes commands work without options on a machine that `setup` has configured. */

import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import type { Command } from "commander";
import { localSocketPath } from "../../agent/adapters/local-socket.js";
import { credentialFiles } from "../../agent/adapters/provisioning/files.js";
import { activeConfigFile } from "../../postgres/config/active-file.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { becomeServerUser } from "./host.js";
import { logFile, nodeEnvironmentFile, parseEnvironment, witnessEnvironmentFile } from "./layout.js";

/** These create a node, so they must never default to the existing one. */
const creatingCommands = ["setup", "init", "join", "demo", "container-node"];
/** These write to the node's files, so root runs them as the server's user. */
const serverUserCommands = ["prepare", "supervise", "force-quorum", "confirm-move"];

/** Call before `command` parses its arguments, `args`. */
export function applyMachineDefaults(command: Command, args: readonly string[]): void {
  if (creatingCommands.includes(command.name())) return;
  const node = parseEnvironment(readFileIfThere(nodeEnvironmentFile) ?? "");
  const witness = node.PGDATA ? {} : parseEnvironment(readFileIfThere(witnessEnvironmentFile) ?? "");
  if (command.name() === "witness") {
    if (args.length > 0 || process.env.PG_REPLICA_STATE_DIR || !witness.PG_REPLICA_STATE_DIR) return;
    Object.assign(process.env, { ...witness, ...process.env });
    becomeServerUser();
    return;
  }
  for (const leaf of [command, ...command.commands]) {
    if (accepts(leaf, "pgdata") && !isDeliberate(process.env.PGDATA)) leaf.setOptionValue("pgdata", node.PGDATA);
  }
  command.hook("preAction", (_, leaf) => {
    const { host, pgdata } = leaf.opts<{ host?: string; pgdata?: string }>();
    if (host !== undefined) useCredentials(leaf);
    else if (pgdata && resolve(pgdata) === node.PGDATA) useNode(leaf, node);
    else if (!pgdata && witness.PG_REPLICA_STATE_DIR) {
      fill(leaf, { socket: localSocketPath(witness.PG_REPLICA_STATE_DIR, Number(witness.PG_REPLICA_RAFT_PORT)) });
    }
  });
}

/** RPM packages set PGDATA in the postgres user's profile, whether or not that directory holds a node. */
function isDeliberate(pgdata: string | undefined): boolean {
  if (!pgdata) return false;
  return !/^\/var\/lib\/pgsql\/(\d+\/)?data\/?$/.test(pgdata) || existsSync(join(pgdata, "pg_replica.conf"));
}

function useNode(command: Command, { PGBIN, CONFIG_OPTION }: Readonly<Record<string, string>>): void {
  fill(command, { bindir: PGBIN, configFile: activeConfigFile(CONFIG_OPTION?.replace(/^--config-file=/, "")) });
  if (command.name() === "report") command.setOptionValue("log", [...command.getOptionValue("log"), logFile]);
  if (serverUserCommands.includes(command.name())) becomeServerUser();
}

/** Any credential option means that the caller may be addressing another cluster. */
export function useCredentials(command: Command): void {
  const { secret, cert, key, ca } = credentialFiles;
  const options = { secretFile: secret, tlsCertFile: cert, tlsKeyFile: key, tlsCaFile: ca };
  if (Object.keys(options).every((name) => command.getOptionValue(name) === undefined)) fill(command, options);
}

export function fill(command: Command, values: Readonly<Record<string, string | undefined>>): void {
  for (const [name, value] of Object.entries(values)) {
    if (value && accepts(command, name)) command.setOptionValue(name, command.getOptionValue(name) ?? value);
  }
}

function accepts(command: Command, name: string): boolean {
  return command.options.some((option) => option.attributeName() === name);
}
