// Mutation testing of the guards. A mutant meets only the tests in which its condition had the other value.
import { randomInt } from "node:crypto";
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { Random } from "../../simulation/engine/random.js";
import { integer, runProgram, UsageError } from "../../simulation/runner/arguments.js";
import { testFiles } from "../runner/test-files.js";
import { type Mutant, mutantsOf } from "./mutants.js";
import { spread, Worker } from "./pool.js";
import { guardFiles, guards } from "./scope.js";

const usage = `usage: npm run mutate -- [options] [FILE or FOLDER]...
  --sample N      try N random mutants (default: all)
  --seed S        seed of the sample (default: random)
  --tests PATH    unit tests to use; can be repeated (default: those of the critical files' folders, except cli)
  --simulator     also try the survivors against the simulator's recorded seeds and scenarios
  --jobs N        worker processes (default: one per core)`;

/** Those of the commands take too long. */
const unitFolders = [
  "control",
  "agent",
  "raft",
  "storage",
  "postgres",
  "features/backups",
  "features/restore",
  "features/upgrade",
];
const simulatorFiles = ["recorded-seeds", "scenarios"].map((name) => `test/unit/simulation/${name}.test.ts`);
/** Slow tests are left out once a mutant has used this much time, so the score is a lower bound. */
const budgetMs = { unit: 3000, simulator: 8000 };
const slackMs = { unit: 1500, simulator: 20_000 };

interface Test {
  readonly file: string;
  readonly index: number;
  readonly ms: number;
  readonly reached: ReadonlySet<number>;
}

/** Runs each test on the unmodified code. Returns those that pass, fastest first. */
async function survey(workers: readonly Worker[], files: readonly string[]): Promise<Test[]> {
  const listed = await spread(workers, files, async (worker, file) =>
    (await worker.list(file)).map((name, index) => ({ file, index, name })),
  );
  const tests = await spread(workers, listed.flat(), async (worker, test) => {
    const { error, ms, reached } = await worker.run(test, -1, 60_000);
    if (error !== null) console.error(`left out, because it fails without a mutant: ${test.file}: ${test.name}`);
    return error === null ? [{ ...test, ms, reached: new Set(reached) }] : [];
  });
  return tests.flat().sort((a, b) => a.ms - b.ms);
}

/** Returns the mutants that no test of `files` notices. */
async function survivorsOf(
  mutants: readonly Mutant[],
  { workers, files, stage }: { workers: readonly Worker[]; files: readonly string[]; stage: keyof typeof budgetMs },
): Promise<Mutant[]> {
  const tests = await survey(workers, files);
  const left = await spread(workers, mutants, async (worker, mutant) => {
    let usedMs = 0;
    for (const test of tests.filter(({ reached }) => reached.has(mutant.id))) {
      if (usedMs > budgetMs[stage]) break;
      usedMs += test.ms;
      if ((await worker.run(test, mutant.id, 4 * test.ms + slackMs[stage])).error !== null) return [];
    }
    return [mutant];
  });
  console.error(`${stage} tests: ${left.flat().length} of ${mutants.length} mutants survive`);
  return left.flat();
}

function sampleOf(mutants: readonly Mutant[], size: number, seed: number): Mutant[] {
  const random = new Random(seed, 0);
  const drawn = mutants.map((mutant) => ({ mutant, rank: random.uniform() })).sort((a, b) => a.rank - b.rank);
  console.error(`a sample of ${size} from ${mutants.length} mutants, seed ${seed}`);
  return drawn.slice(0, size).map(({ mutant }) => mutant);
}

function report(mutants: readonly Mutant[], survivors: readonly Mutant[]): void {
  const ordered = survivors.toSorted((a, b) => a.file.localeCompare(b.file) || a.line - b.line);
  for (const { file, line, forced, text } of ordered) console.log(`${file}:${line}: always ${forced}: ${text}`);
  for (const [area, files] of Object.entries({ ...guards, all: guardFiles })) {
    const count = (list: readonly Mutant[]) => list.filter(({ file }) => files.includes(file)).length;
    const [all, killed] = [count(mutants), count(mutants) - count(survivors)];
    if (all > 0) console.log(`${area}: ${killed} of ${all} killed (${((100 * killed) / all).toFixed(1)}%)`);
  }
}

async function main(): Promise<boolean> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      sample: { type: "string" },
      seed: { type: "string", default: String(randomInt(2 ** 32)) },
      tests: { type: "string", multiple: true, default: unitFolders.map((folder) => `test/unit/${folder}`) },
      simulator: { type: "boolean", default: false },
      jobs: { type: "string", default: String(availableParallelism()) },
    },
  });
  const unknown = positionals.find((path) => !guardFiles.some((file) => file.startsWith(path)));
  if (unknown !== undefined) throw new UsageError(`"${unknown}" has no file that docs/internals/architecture.md lists`);
  const isWanted = (file: string) => positionals.length === 0 || positionals.some((path) => file.startsWith(path));
  const all = guardFiles.filter(isWanted).flatMap(mutantsOf);
  const seed = integer("--seed", values.seed, 0);
  const mutants = values.sample === undefined ? all : sampleOf(all, integer("--sample", values.sample, 1), seed);
  const workers = Array.from({ length: integer("--jobs", values.jobs, 1) }, () => new Worker());
  try {
    let survivors = await survivorsOf(mutants, { workers, files: values.tests.flatMap(testFiles), stage: "unit" });
    if (values.simulator)
      survivors = await survivorsOf(survivors, { workers, files: simulatorFiles, stage: "simulator" });
    report(mutants, survivors);
  } finally {
    for (const worker of workers) worker.close();
  }
  return true;
}

await runProgram(usage, main);
