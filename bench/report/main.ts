/** Writes docs/reference/performance.md from the results that are kept, after measuring them anew if that is asked for. */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { namedOnly, resultNames as names, type Results, report } from "./page.js";
import type { Kept } from "./parts.js";

const usage = `report.sh [--measure [${names.join(",")}]] [--resume]
  --measure  runs these benches first (default: all but ${[...namedOnly].join(", ")}) and keeps what they say in bench/results/
  --resume   continues an interrupted run of busy, sick or scale`;

/** What stands behind each figure of the page. */
const commands: Readonly<Record<keyof Results, string>> = {
  overhead: "bench/overhead.sh --json",
  quorum: "bench/quorum.sh --pairs 6 --seconds 5 --json",
  modes: "bench/modes.sh --json",
  footprint: "bench/footprint.sh --json",
  routes: "bench/routes.sh --json",
  proxy: "bench/routes.sh --routes local --cost --pairs 15 --json",
  hiccups: "bench/hiccups.sh --rounds 1 --json",
  busy: "bench/failover.sh --busy --rounds 5,wal=0,bare=0,bare:crash=5 --json",
  sick: "bench/failover.sh --sick --json",
  scale: "bench/scale.sh --json",
  upgrades: "bench/lifecycle.sh --only upgrades --sizes 1000 --pairs 15:18 --json",
  restores: "bench/lifecycle.sh --only restores --sizes 1000 --json",
};
const resumable: ReadonlySet<string> = new Set(["busy", "sick", "scale"]);
const directory = "bench/results";
const fileOf = (name: keyof Results) => join(directory, `${name}.json`);

/** Exit code 1 is a limit that was not kept: the figure counts all the same. */
function measure(name: keyof Results, resume: boolean): void {
  const command = commands[name];
  console.error(`== ${command}`);
  const again = resume && resumable.has(name) ? " --resume" : "";
  const { status, stdout } = spawnSync("bash", ["-c", `${command}${again}`], { stdio: ["ignore", "pipe", "inherit"] });
  const last = stdout.toString("utf8").trimEnd().split("\n").at(-1) ?? "";
  if ((status !== 0 && status !== 1) || !last.startsWith("{")) throw new Error(`${command} ended with ${status}`);
  const kept: Kept<unknown> = {
    command,
    measuredOn: new Date().toISOString().slice(0, 10),
    release: (JSON.parse(readFileSync("package.json", "utf8")) as { version: string }).version,
    result: JSON.parse(last) as unknown,
  };
  mkdirSync(directory, { recursive: true });
  writeFileSync(fileOf(name), `${JSON.stringify(kept, null, 2)}\n`);
}

function read(): Results {
  const found = names.flatMap((name) => {
    if (!existsSync(fileOf(name))) return [];
    return [[name, JSON.parse(readFileSync(fileOf(name), "utf8")) as unknown]];
  });
  return Object.fromEntries(found) as Results;
}

function main(): void {
  const { values, positionals } = parseArgs({
    options: {
      measure: { type: "boolean", default: false },
      resume: { type: "boolean", default: false },
      help: { type: "boolean", default: false },
    },
    allowPositionals: true,
  });
  if (values.help) {
    console.log(usage);
    return;
  }
  const wanted = positionals.flatMap((text) => text.split(","));
  const unknown = wanted.find((name) => !names.some((known) => known === name));
  if (unknown !== undefined || (wanted.length > 0 && !values.measure)) throw new Error(`usage: ${usage}`);
  if (values.measure)
    for (const name of names.filter((one) => (wanted.length === 0 ? !namedOnly.has(one) : wanted.includes(one))))
      measure(name, values.resume);
  const { page, plots } = report(read());
  writeFileSync("docs/reference/performance.md", page);
  for (const [name, plot] of plots) writeFileSync(join("docs/images", name), plot);
}

main();
