/** Times the commands that build and maintain a cluster, and PostgreSQL's own tools for the same jobs. */
import { parseArgs } from "node:util";
import { enterLab } from "../../test/lab/enter.js";
import { Network } from "../../test/lab/network.js";
import { inDirectory, note, runBenchmark, subset, unlessStopped, wholeNumber } from "../lib/run.js";
import { showTable } from "../lib/show-table.js";
import { round } from "../lib/statistics.js";
import { measureBare } from "./bare.js";
import { hosts, type Place } from "./machines.js";
import { measureMove, measureNewCluster, measureSecure } from "./managed.js";
import { budgetOf, type Row, rows, type Times } from "./rows.js";

const measurements = {
  join: measureNewCluster,
  restart: measureNewCluster,
  backup: measureNewCluster,
  secure: measureSecure,
  move: measureMove,
  pause: measureMove,
};

async function measure(place: Place, chosen: readonly Row[]) {
  note("measuring the bare tools");
  const bare = await measureBare(place, chosen);
  let managed: Partial<Times> = {};
  const results = [];
  for (const row of chosen) {
    note(`measuring ${row}`);
    if (managed[row] === undefined) managed = await measurements[row](place, chosen);
    const [bareMs = Number.NaN, managedMs = Number.NaN] = [bare[row], managed[row]];
    const budgetMs = budgetOf(row, bareMs);
    results.push({ row, bareMs, managedMs, ratio: round(managedMs / bareMs), budgetMs, held: managedMs <= budgetMs });
  }
  return results;
}

runBenchmark("commands", async () => {
  const { values } = parseArgs({
    options: {
      only: { type: "string" },
      databases: { type: "string", default: "1" },
      json: { type: "boolean", default: false },
    },
  });
  const chosen = subset("--only", values.only, rows);
  const databases = wholeNumber("--databases", values.databases);
  if (process.getuid?.() !== 0) throw new Error("this benchmark must run as root");
  enterLab();
  const network = await Network.create(hosts);
  const results = await inDirectory(false, (directory) =>
    unlessStopped(measure({ network, directory, databases }, chosen)),
  );
  if (values.json) console.log(JSON.stringify({ databases, results }));
  else {
    showTable([
      ["Command", "Bare tools (ms)", "pg_replica (ms)", "Ratio", "Budget (ms)"],
      ...results.map(({ row, bareMs, managedMs, ratio, budgetMs }) =>
        [row, bareMs, managedMs, ratio, budgetMs].map(String),
      ),
    ]);
  }
  return results.every(({ held }) => held) ? 0 : 1;
});
