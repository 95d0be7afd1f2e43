/** The shell commands with which every node's server uses the repository. They run in its data directory. */

import { parseBoolean } from "../../../control/config/parameters.js";
import { type ConfigDocument, nodeConfig } from "../../../control/state/config.js";

/** In the data directory. A rewind or re-clone keeps it, and backups leave it out. */
export const configFileName = "pg_replica/pgbackrest.conf";

export const configOption = `--config="$PWD/${configFileName}"`;

/** Two promotions can leave partial segments of one name. pgBackRest rejects the second (45), which would block all later WAL. */
export function archiveCommand(stanza: string): string {
  return `pgbackrest ${configOption} --stanza=${stanza} archive-push "%p" || case "$?:%f" in 45:*.partial) ;; *) false ;; esac`;
}

/**
 * A promotion waits for this command, so it has a time limit. Any failure counts as a missing file, because the status for
 * "command not found" would stop a new standby that has no pgBackRest yet.
 */
export function restoreCommand(stanza: string): string {
  return `timeout 60 pgbackrest ${configOption} --stanza=${stanza} archive-get "%f" "%p" || false`;
}

/** Also true if the operator has combined it with another command. */
export function isOwnCommand(command: string): boolean {
  return command.includes(`pgbackrest ${configOption}`);
}

const stanzaPattern = /(?<=pgbackrest\.conf" --stanza=)[\w-]+/;

type Generate = (stanza: string) => string;

/** Keeps what the operator has added to the present command, such as a second archive. */
export function withOwnCommand(present: string, generate: Generate, stanza: string): string {
  return isOwnCommand(present) ? present.replace(stanzaPattern, stanza) : generate(stanza);
}

/** Puts `standIn` in the place of the generated command. Returns null if nothing else is left, or if that part was edited. */
export function withoutOwnCommand(present: string, generate: Generate, standIn: string): string | null {
  const rest = present.replace(generate(stanzaPattern.exec(present)?.[0] ?? ""), standIn);
  return rest === standIn || isOwnCommand(rest) ? null : rest;
}

/** An edit or a rollback would otherwise do this unnoticed. */
export function endsArchiving(before: ConfigDocument, after: ConfigDocument): boolean {
  const archives = (document: ConfigDocument, node: string) => {
    const { archive_command = "", archive_mode = "", archive_library = "" } = nodeConfig(document, node).parameters;
    return isOwnCommand(archive_command) && parseBoolean(archive_mode) === true && archive_library === "";
  };
  // The empty name stands for the nodes without overrides.
  const nodes = ["", ...Object.keys({ ...before.nodes, ...after.nodes })];
  return nodes.some((node) => archives(before, node) && !archives(after, node));
}
