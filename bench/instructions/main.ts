/** Counts a backend's instructions per transaction with callgrind, which other load on the machine does not affect. */
import { loadavg } from "node:os";
import { parseArgs } from "node:util";
import { bindir } from "../../test/harness/installation.js";
import { machine } from "../lib/machine.js";
import { inDirectory, note, runBenchmark, wholeNumber } from "../lib/run.js";
import { round } from "../lib/statistics.js";
import { table } from "../report/parts.js";
import { countVariant } from "./count.js";
import { type Counts, type InstructionsResult, isHeld, rowsOf, type Variant, variants } from "./result.js";

const usage = `instructions.sh [--json] [--transactions N] [--only ${variants.join(",")}] [--keep]
  --json          one JSON object as the last line
  --transactions  of each workload (default 300)
  --only          these variants, separated by commas
  --keep          keep the servers' directory, with the profiles for callgrind_annotate`;

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      json: { type: "boolean", default: false },
      transactions: { type: "string", default: "300" },
      only: { type: "string", default: variants.join(",") },
      keep: { type: "boolean", default: false },
      help: { type: "boolean", default: false },
    },
  });
  if (values.help) {
    console.log(usage);
    return 0;
  }
  const transactions = wholeNumber("--transactions", values.transactions);
  const names = values.only.split(",");
  const unknown = names.find((name) => !variants.some((variant) => variant === name));
  if (unknown !== undefined) throw new Error(`--only takes ${variants.join(", ")}, not "${unknown}"`);
  const loadBefore = loadavg().map((one) => round(one, 2));
  const counts: Partial<Record<Variant, Counts>> = {};
  await inDirectory(values.keep, async (directory) => {
    for (const variant of variants.filter((name) => names.includes(name))) {
      note(`counting: ${variant}`);
      counts[variant] = await countVariant(variant, transactions, directory);
    }
  });
  console.log(table(rowsOf(counts)));
  const result: InstructionsResult = { transactions, counts, machine: machine(bindir), loadBefore };
  if (values.json) console.log(JSON.stringify(result));
  return isHeld(counts) ? 0 : 1;
}

runBenchmark("instructions", main);
