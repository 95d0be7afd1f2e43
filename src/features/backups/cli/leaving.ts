/** Lets a server that leaves pg_replica go on archiving to the repository. */
import { join } from "node:path";
import type { LeavingFeature } from "../../../cli/features.js";
import { shellCommand } from "../../../cli/output/shell.js";
import { nextLine } from "../../../cli/setup/summary.js";
import { readStartSettings } from "../../../postgres/config/start-settings.js";
import { changeSettingsFile } from "../../../postgres/formats/config-file.js";
import { replaceFileDurably } from "../../../storage/durable-file.js";
import { readTextSync } from "../../../storage/limited-read.js";
import { nodeRepository, readConfig, withoutArchivingDefaults } from "../adapters/config-file.js";
import { configOption } from "../state/shell-commands.js";

export const leaving: LeavingFeature = {
  describe(node, directory) {
    const repository = node && nodeRepository(node.pgdata);
    if (!repository) return {};
    const { stanza } = readConfig(repository);
    const backup = shellCommand([
      "pgbackrest",
      `--config=${fileIn(directory, stanza)}`,
      `--stanza=${stanza}`,
      "backup",
    ]);
    const lines = [
      "the repository stays and WAL is still archived, but nothing takes or expires backups any more",
      `schedule this on the primary, as the server's user: ${backup} --repo1-retention-full=COUNT`,
    ];
    return { Backups: lines.join(nextLine) };
  },

  /** The file has to move out of the state directory, which is deleted. */
  async detach(node, directory) {
    const repository = nodeRepository(node.pgdata);
    if (repository === null) return;
    const file = fileIn(directory, readConfig(repository).stanza);
    // The paths name the state directory. pgBackRest's defaults apply instead, but its default spool may not exist.
    const text = withoutArchivingDefaults(readTextSync(repository.configFile));
    replaceFileDurably(file, text.replace(/^(#|lock-path=|spool-path=).*\n/gm, ""));
    const option = shellCommand([`--config=${file}`]).replaceAll("%", "%%");
    const commands = [...(await readStartSettings(node)).values]
      .filter(([, command]) => command.includes(configOption))
      .map(([name, command]) => [name, command.replaceAll(configOption, () => option)]);
    changeSettingsFile(join(node.pgdata, "postgresql.auto.conf"), Object.fromEntries(commands));
  },
};

function fileIn(directory: string, stanza: string): string {
  return join(directory, `pgbackrest-${stanza}.conf`);
}
