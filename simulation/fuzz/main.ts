/**
 * Fuzzes all that a node reads from disk, from the network and from local users. Ends with exit status 1 when an input made
 * an error of the program, took forever or took too much memory; for each there is the command that runs it again.
 *
 *   npm run fuzz -- --minutes 10 --seed 1 --json
 */
import { Worker } from "node:worker_threads";
import { type FuzzOptions, readOptions, usage } from "./options.js";
import { type SurfaceName, surfaceNames } from "./surfaces.js";
import { type FuzzReport, noCounts, placeBytes, type SurfaceCounts } from "./worker.js";

/** Of processor time, for one input: others may need the machine too. */
const mostProcessorMs = 10_000;
/** Without any: it waits for something that does not come. */
const mostIdleMs = 60_000;
const watchEveryMs = 500;
const maxHeapMb = 256;
const failuresShown = 10;

interface Totals {
  readonly surfaces: Map<SurfaceName, SurfaceCounts>;
  failures: number;
}

function showFailure({ seed }: FuzzOptions, totals: Totals, surface: SurfaceName, number: number, text: string): void {
  totals.failures += 1;
  if (totals.failures > failuresShown) return;
  console.error(`${surface}, input ${number}: ${text}`);
  console.error(`again: npm run fuzz -- --seed ${seed} --surfaces ${surface} --first ${number} --inputs 1`);
}

/** Runs one thread's inputs. One that hangs or dies is replaced by another, which goes on with the next round. */
async function runThread(options: FuzzOptions, totals: Totals, worker: number, untilMs: number): Promise<void> {
  for (let skipRounds = 0, again = true; again;) {
    const buffer = new SharedArrayBuffer(placeBytes);
    const place = new Float64Array(buffer);
    const order = { ...options, worker, skipRounds, untilMs, place: buffer };
    const thread = new Worker(new URL("./worker.js", import.meta.url), {
      workerData: order,
      resourceLimits: { maxOldGenerationSizeMb: maxHeapMb, maxYoungGenerationSizeMb: 64 },
    });
    thread.on("message", (report: FuzzReport) => {
      if (report.kind === "failure") showFailure(options, totals, report.surface, report.number, report.text);
      else add(totals.surfaces.get(report.surface) as SurfaceCounts, report.counts);
    });
    const problem = await new Promise<string | null>((resolve) => {
      const watch = watchHang(place, options.workers, (text) => {
        void thread.terminate();
        resolve(text);
      });
      thread.once("error", (error) => resolve(error instanceof Error ? (error.stack ?? error.message) : String(error)));
      thread.once("exit", () => {
        clearInterval(watch);
        resolve(null);
      });
    });
    again = problem !== null;
    if (problem === null) continue;
    const surface = surfaceNames[place[0] as number] as SurfaceName;
    (totals.surfaces.get(surface) as SurfaceCounts).failures += 1;
    showFailure(options, totals, surface, place[1] as number, problem);
    skipRounds = (place[2] as number) + 1;
  }
}

function watchHang(place: Float64Array, workers: number, onHang: (text: string) => void): NodeJS.Timeout {
  let seen = "";
  let since = { processor: process.cpuUsage(), atMs: performance.now() };
  return setInterval(() => {
    const now = place.join();
    if (now !== seen) {
      seen = now;
      since = { processor: process.cpuUsage(), atMs: performance.now() };
      return;
    }
    const { user, system } = process.cpuUsage(since.processor);
    const usedMs = (user + system) / 1000 / workers;
    if (usedMs > mostProcessorMs) onHang(`did not end within ${Math.round(usedMs)} ms of processor time`);
    else if (usedMs < 100 && performance.now() - since.atMs > mostIdleMs)
      onHang("waits for something that does not come");
  }, watchEveryMs);
}

function add(to: SurfaceCounts, more: SurfaceCounts): void {
  for (const key of Object.keys(to) as Array<keyof SurfaceCounts>) to[key] += more[key];
}

const inputsOf = ({ failures, refused, prefix, whole, forged }: SurfaceCounts) =>
  failures + refused + prefix + whole + forged;

async function main(options: FuzzOptions): Promise<void> {
  const startedMs = performance.now();
  const totals: Totals = { surfaces: new Map(options.surfaces.map((name) => [name, noCounts()])), failures: 0 };
  const untilMs = Date.now() + options.minutes * 60_000;
  await Promise.all(
    Array.from({ length: options.workers }, (_, worker) => runThread(options, totals, worker, untilMs)),
  );
  const surfaces = Object.fromEntries(
    [...totals.surfaces].map(([name, counts]) => [name, { inputs: inputsOf(counts), ...counts }]),
  );
  const inputs = Object.values(surfaces).reduce((sum, surface) => sum + surface.inputs, 0);
  const { maxRSS, userCPUTime, systemCPUTime } = process.resourceUsage();
  const summary = {
    seed: options.seed,
    first: options.first,
    inputs,
    failures: totals.failures,
    surfaces,
    seconds: Math.round((performance.now() - startedMs) / 100) / 10,
    processorSeconds: Math.round((userCPUTime + systemCPUTime) / 1e5) / 10,
    peakMemoryMb: Math.round(maxRSS / 1024),
  };
  if (options.json) console.log(JSON.stringify(summary));
  else {
    for (const [name, { inputs: count, refused, failures }] of Object.entries(surfaces))
      console.log(`${name.padEnd(12)} ${count} inputs, ${refused} refused, ${failures} failures`);
    console.log(
      `${inputs} inputs in ${summary.seconds} s, at most ${summary.peakMemoryMb} MB of memory: ${totals.failures} failures`,
    );
  }
  process.exitCode = totals.failures === 0 ? 0 : 1;
}

let options: FuzzOptions | null = null;
try {
  options = readOptions(process.argv.slice(2));
  if (options === null) console.log(usage);
} catch (error) {
  console.error(`${error instanceof Error ? error.message : String(error)}\n${usage}`);
  process.exitCode = 2;
}
if (options !== null) await main(options);
