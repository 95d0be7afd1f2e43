/** The subcommands of `backup`, and the options that name a repository. */

import type { Command } from "commander";
import {
  type ChangeFlags,
  type TargetFlags,
  withChange,
  withFormat,
  withTarget,
} from "../../../cli/options/options.js";
import { absolutePath } from "../../../cli/options/paths.js";
import { collect, keywordOption } from "../../../cli/options/values.js";
import { printOutcome } from "../../../cli/output/outcome.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import type { CliPart } from "../../feature.js";
import { nodeRepository } from "../adapters/config-file.js";
import type { BackupKind } from "../state/record.js";
import { backupReport, describeBackups } from "../state/view.js";
import type { JobFlags } from "./jobs.js";
import type { BackupSetupFlags } from "./setup.js";

const noBackupsNote =
  "pg_replica takes no backups of this cluster. Unless another tool does, set them up: pg_replica backup setup --repo LOCATION";

export const cli: CliPart = {
  commands: { data: addBackupCommands },
  examples: {
    "backup setup": ["operating/backups.md#setting-up", "pg_replica backup setup --repo /mnt/backups"],
    "backup now": ["operating/backups.md#taking-and-listing-backups", "pg_replica backup now --type incr"],
    "backup list": ["operating/backups.md#taking-and-listing-backups", "pg_replica backup list"],
    "backup verify": ["operating/backups.md#verifying", "pg_replica backup verify --node db2"],
    "backup cancel": ["operating/backups.md#taking-and-listing-backups", "pg_replica backup cancel"],
    "backup disable": ["operating/backups.md#setting-up", "pg_replica backup disable"],
  },
  doctor({ backups, standbyCluster }) {
    // Not a warning, because an operator may take backups with another tool.
    if (backups === undefined) return standbyCluster ? undefined : { data: {}, lines: [noBackupsNote] };
    return {
      data: { backups: backupReport(backups) },
      lines: standbyCluster
        ? ['A standby cluster takes no backups. "pg_replica backup list" shows its earlier ones.']
        : describeBackups(backups),
    };
  },
  leaving: async () => (await import("./leaving.js")).leaving,
  repositoryFiller: async (...args) => (await import("./join.js")).repositoryFiller(...args),
  cloneRepository: { isSetUp: (pgdata) => nodeRepository(pgdata) !== null, open: () => import("./from-repository.js") },
};

export function withRepository(command: Command): Command {
  return command
    .option(
      "--repo <location>",
      "backup repository: an absolute path, s3://BUCKET/PATH, azure://CONTAINER/PATH or sftp://USER@HOST[:PORT]/PATH",
    )
    .option("--stanza <name>", "name of this cluster in the repository (default: main)")
    .option("--region <name>", "region of the S3 bucket")
    .option("--endpoint <url>", "address of an S3-compatible service, as https://HOST[:PORT]")
    .option("--passphrase-file <file>", "file containing the passphrase that encrypts the repository")
    .option("--option <name=value>", "pgBackRest option (can be repeated)", (value, before?: readonly string[]) =>
      collect(value, before ?? []),
    )
    .option("--options-file <file>", "file with a pgBackRest option on each line, such as the keys for S3 or Azure");
}

function addBackupCommands(program: Command, terminal: Terminal): void {
  const backup = program.command("backup").description("set up, take, list and verify backups");
  const command = (name: string, description: string) => withTarget(backup.command(name).description(description));
  const noWait = ["--no-wait", "return once it has been requested"] as const;
  const setup = command("setup", "make every node archive to a repository, and take the first backup");
  withFormat(withChange(withRepository(setup)))
    .option("--no-encryption", "use an S3, Azure or SFTP repository without a passphrase")
    .option("--replace-archive-command", "replace the existing WAL archiving, which then stops")
    .option("--replace-original", "take over the backups of another cluster, which never runs again")
    .option("--no-restart", "leave the restart for archive_mode to the operator")
    .option("--no-wait", "do not wait for the first backup")
    .action((flags: BackupSetupFlags) =>
      printOutcome(flags.format, terminal, async (text) => ({
        changed: await (await import("./setup.js")).runBackupSetup(flags, text),
      })),
    );
  command("now", "take a backup")
    .addOption(keywordOption("--type <type>", "kind of backup", ["full", "diff", "incr"]))
    .option(...noWait)
    .action(async (flags: JobFlags & { readonly type: BackupKind }) =>
      (await import("./jobs.js")).runJob(flags.type, flags, terminal),
    );
  withFormat(withRepository(command("list", "show the backups, and the times that can be restored"))).action(
    async (flags: TargetFlags) => (await import("./list.js")).runList(flags, terminal),
  );
  command("verify", "restore the newest backup into a scratch directory, replay the archive and check the result")
    .option("--node <name>", "node that does the work (default: this one)")
    .option(
      "--directory <directory>",
      "scratch directory on that node (default: backup.scratch_directory, or /var/tmp)",
      absolutePath,
    )
    .option(...noWait)
    .action(async (flags: JobFlags) => (await import("./jobs.js")).runJob("verify", flags, terminal));
  command("cancel", "end the running backup or verification").action(async (flags: TargetFlags) =>
    (await import("./jobs.js")).runCancel(flags, terminal),
  );
  withChange(command("disable", "stop taking backups and archiving WAL")).action(async (flags: ChangeFlags) =>
    (await import("./setup.js")).runBackupDisable(flags, terminal),
  );
}
