/** Makes commands work without options inside a container, also those that do not pass through its entry point. */
import { existsSync } from "node:fs";
import type { Command } from "commander";
import { localSocketPath } from "../../agent/adapters/local-socket.js";
import { credentialFiles, credentialsDirectory } from "../../agent/adapters/provisioning/files.js";
import { readTextSync } from "../../storage/limited-read.js";
import { CliError } from "../errors.js";
import { becomeOwnerOf } from "../privileges/root.js";
import { fill, useCredentials } from "../setup/defaults.js";
import { parseEnvironment } from "../setup/layout.js";

/** Exists only on a witness, and is written at each start. */
export const witnessVariablesFile = `${credentialsDirectory}/witness.env`;

/** Call before `command` parses its arguments. */
export function applyContainerDefaults(command: Command): void {
  const witness = parseEnvironment(existsSync(witnessVariablesFile) ? readTextSync(witnessVariablesFile) : "");
  if (command.name() === "witness" && witness.PG_REPLICA_STATE_DIR) {
    // The file chooses this process's environment and directory.
    becomeOwnerOf(witnessVariablesFile);
    Object.assign(process.env, witness);
  }
  command.hook("preAction", (_, leaf) => {
    if (command.name() === "setup") {
      const hint =
        "Set PG_REPLICA_RESTORE instead of --restore, or PG_REPLICA_JOIN_TOKEN instead of --join, and start the container. See docs/setup/containers.md.";
      throw new CliError("bad-usage", "a container is set up by its variables, not by this command", hint);
    }
    if (leaf.getOptionValue("host") !== undefined) {
      if (existsSync(credentialFiles.cluster)) useCredentials(leaf);
    } else if (witness.PG_REPLICA_STATE_DIR) {
      fill(leaf, { socket: localSocketPath(witness.PG_REPLICA_STATE_DIR, Number(witness.PG_REPLICA_RAFT_PORT)) });
      leaf.setOptionValue("pgdata", witness.PG_REPLICA_STATE_DIR);
    }
  });
}
