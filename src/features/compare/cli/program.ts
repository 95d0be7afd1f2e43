/** The declaration of `compare`. */

import type { Command } from "commander";
import { agentOf, type TargetFlags, withFormat, withTarget } from "../../../cli/options/options.js";
import { collect, collectList, copyRate, seconds } from "../../../cli/options/values.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import type { CliPart } from "../../feature.js";

export const cli: CliPart = {
  commands: { data: addCompareCommand },
  examples: {
    compare: [
      "operating/compare.md",
      "pg_replica compare",
      "pg_replica compare --node c --database shop --table orders --max-rate 20MB",
    ],
  },
};

interface CompareFlags extends TargetFlags {
  readonly node?: readonly string[];
  readonly database?: readonly string[];
  readonly table?: readonly string[];
  readonly maxRate?: number;
  readonly timeout: number;
}

function addCompareCommand(program: Command, terminal: Terminal): void {
  const compare = program.command("compare").description("compare the standbys' data with the primary's");
  const repeated = (value: string, before: readonly string[] = []) => collect(value, before);
  withFormat(withTarget(compare))
    .option("--node <name>", "compare only this standby; can be repeated", collectList)
    .option("-d, --database <name>", "compare only this database; can be repeated", repeated)
    .option("-t, --table <name>", "compare only this table and its partitions; can be repeated", repeated)
    .option("--max-rate <rate>", "limit on what each node reads per second, such as 50MB (default: none)", copyRate)
    .option("--timeout <seconds>", "how long to wait for a standby or a locked table", seconds(1, 86_400), 60)
    .action(async (flags: CompareFlags) => {
      const [{ runCompare }, { parseFormat }] = await Promise.all([
        import("./compare.js"),
        import("../../../cli/output/formats.js"),
      ]);
      const options = {
        nodes: flags.node ?? [],
        selection: { databases: flags.database ?? [], tables: flags.table ?? [] },
        bytesPerSecond: (flags.maxRate ?? 0) * 1024,
        patienceMs: flags.timeout * 1000,
        format: parseFormat(flags.format ?? "pretty"),
      };
      await runCompare(await agentOf(flags), options, terminal);
    });
}
