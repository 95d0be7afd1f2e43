/** The declaration of `compare`. */

import { type Command, Option } from "commander";
import { agentOf, type TargetFlags, withFormat, withTarget } from "../../../cli/options/options.js";
import { collect, collectList, seconds, transferRate } from "../../../cli/options/values.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import type { CliPart } from "../../feature.js";

export const cli: CliPart = {
  commands: { data: addCompareCommand },
  examples: {
    compare: [
      "operating/compare.md",
      "pg_replica compare",
      "pg_replica compare --node c --database shop --table orders --max-rate 20MB",
      "pg_replica compare --dismiss c --table orders",
    ],
  },
};

interface CompareFlags extends TargetFlags {
  readonly node?: readonly string[];
  readonly database?: readonly string[];
  readonly table?: readonly string[];
  readonly excludeTable?: readonly string[];
  readonly dismiss?: string;
  readonly maxRate?: number;
  readonly timeout: number;
}

function addCompareCommand(program: Command, terminal: Terminal): void {
  const compare = program.command("compare").description("compare the standbys' data with the primary's");
  const repeated = (value: string, before: readonly string[] = []) => collect(value, before);
  withFormat(withTarget(compare))
    .option("--node <name>", "compare only this standby; can be repeated", collectList)
    .option("-d, --database <name>", "compare only this database; can be repeated", repeated)
    .option("-t, --table <name>", "compare only this table, with its partitions and indexes; can be repeated", repeated)
    .option(
      "-T, --exclude-table <name>",
      "leave out this table, with its partitions and indexes; can be repeated",
      repeated,
    )
    .option("--max-rate <rate>", "limit on what each node reads per second, such as 50MB (default: none)", transferRate)
    .option("--timeout <seconds>", "how long to wait for a standby or a locked table", seconds(1, 86_400), 60)
    .addOption(
      new Option(
        "--dismiss <node>",
        "compare nothing, and clear the differences that this node has recorded",
      ).conflicts(["node", "excludeTable"]),
    )
    .action(async (flags: CompareFlags) => {
      const [{ runCompare }, { runDismiss }, { parseFormat }] = await Promise.all([
        import("./compare.js"),
        import("./dismiss.js"),
        import("../../../cli/output/formats.js"),
      ]);
      const options = {
        nodes: flags.node ?? [],
        selection: {
          databases: flags.database ?? [],
          tables: flags.table ?? [],
          excludedTables: flags.excludeTable ?? [],
        },
        bytesPerSecond: (flags.maxRate ?? 0) * 1024,
        patienceMs: flags.timeout * 1000,
        format: parseFormat(flags.format ?? "pretty"),
      };
      const agent = await agentOf(flags);
      if (flags.dismiss === undefined) await runCompare(agent, options, terminal);
      else await runDismiss(agent, { ...options, name: flags.dismiss }, terminal);
    });
}
