/** The declaration of `upgrade`. */

import type { Command } from "commander";
import { type DrainFlags, drainOf, withDrain } from "../../../cli/options/drain.js";
import { agentOf, changeOf, type TimedFlags, withChange, withTarget } from "../../../cli/options/options.js";
import { absolutePath } from "../../../cli/options/paths.js";
import { keywordOption, seconds, wholeNumber } from "../../../cli/options/values.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { newestMajor, oldestMajor } from "../../../postgres/formats/versions.js";
import type { CliPart } from "../../feature.js";

export const cli: CliPart = {
  commands: { operations: addUpgradeCommand },
  examples: {
    upgrade: ["operating/upgrades.md#postgresql-major-releases", "pg_replica upgrade --to 18 --check"],
  },
  beforeHold: async (pgdata) => (await import("../tasks/journal.js")).endInterruptedUpgrade(pgdata),
  beforeStart: async (...args) => (await import("./prepare.js")).finishUpgrade(...args),
};

interface UpgradeFlags extends TimedFlags, DrainFlags {
  readonly to: number;
  readonly check?: true;
  readonly newBindir?: string;
  readonly rehearsal: boolean;
  readonly dropSlots?: true;
  readonly dropCommitTimestamps?: true;
  readonly allowStaleIndexes?: true;
  readonly allowReclone?: true;
  readonly maxPause?: number;
}

function addUpgradeCommand(program: Command, terminal: Terminal): void {
  const upgrade = program.command("upgrade").description("upgrade the cluster to a newer major version of PostgreSQL");
  withChange(withDrain(withTarget(upgrade)))
    .requiredOption("--to <version>", "the new major version", wholeNumber(oldestMajor + 1, newestMajor))
    .option("--check", "check every node and estimate the pause, but change nothing")
    .option(
      "--new-bindir <directory>",
      "directory of the new executables on the nodes (default: detected)",
      absolutePath,
    )
    .option("--no-rehearsal", "do not try the upgrade on a copy of the schema first")
    .option("--drop-slots", "accept the loss of the replication slots that cannot be carried over")
    .option("--drop-commit-timestamps", "accept the loss of what track_commit_timestamp has recorded")
    .option("--allow-stale-indexes", "accept that the indexes that the check names may be wrong until you rebuild them")
    .option("--allow-reclone", "accept that absent, delayed and failing standbys are cloned again")
    .option(
      "--max-pause <seconds>",
      "roll back after this time (default: 3 times the estimate, at least 45)",
      seconds(1, 86_400),
    )
    .option("--timeout <seconds>", "how long to wait for a node without progress", seconds(1, 3600), 120)
    .addOption(
      keywordOption("-f, --format <format>", "format of the check's result", ["pretty", "json"]).default("pretty"),
    )
    .action(async (flags: UpgradeFlags) => {
      const { runUpgrade } = await import("./upgrade.js");
      const options = {
        ...changeOf(flags),
        to: flags.to,
        bindir: flags.newBindir,
        rehearsal: flags.rehearsal,
        check: flags.check === true,
        json: flags.format === "json",
        dropSlots: flags.dropSlots === true,
        dropCommitTimestamps: flags.dropCommitTimestamps === true,
        allowStaleIndexes: flags.allowStaleIndexes === true,
        allowReclone: flags.allowReclone === true,
        maxPauseMs: flags.maxPause === undefined ? undefined : Math.ceil(flags.maxPause * 1000),
        timeoutMs: Math.ceil(flags.timeout * 1000),
        drain: drainOf(flags),
      };
      await runUpgrade(await agentOf(flags), options, terminal);
    });
}
