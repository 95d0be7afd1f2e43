/** The shell commands with which every node's server uses the repository. They run in its data directory. */
import type { ConfigDocument } from "../config/document.js";
import { parseBoolean } from "../config/parameters.js";

/** In the data directory. A rewind or re-clone keeps it, and backups leave it out. */
export const configFileName = "pg_replica/pgbackrest.conf";

const configOption = `--config="$PWD/${configFileName}"`;

/** Two promotions can leave partial segments of one name. pgBackRest rejects the second (45), which would block all later WAL. */
export function archiveCommand(stanza: string): string {
  return `pgbackrest ${configOption} --stanza=${stanza} archive-push "%p" || case "$?:%f" in 45:*.partial) ;; *) false ;; esac`;
}

/** A promotion waits for this command, so it has a time limit. */
export function restoreCommand(stanza: string): string {
  return `timeout 60 pgbackrest ${configOption} --stanza=${stanza} archive-get "%f" "%p"`;
}

/** Also true if the operator has combined it with another command. */
export function isOwnCommand(command: string): boolean {
  return command.includes(`pgbackrest ${configOption}`);
}

/** An older file given to `config apply`, or a rollback, would otherwise do this unnoticed. */
export function endsArchiving(before: ConfigDocument, after: ConfigDocument): boolean {
  const archives = ({ postgresql }: ConfigDocument) =>
    isOwnCommand(postgresql?.parameters?.archive_command ?? "") &&
    parseBoolean(postgresql?.parameters?.archive_mode ?? "") === true;
  return archives(before) && !archives(after);
}
