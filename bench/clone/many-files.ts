/** A cluster of many small tables: the CPU time of a rejoin beside plain pg_rewind, and the memory of deleting a copy. */
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { removeTreeSync } from "../../src/storage/deletion.js";
import { runTool } from "../../test/harness/installation.js";
import { diverge, makeStandby, RejoinServer, startsAndStreams } from "../../test/integration/prepare/servers.js";
import { note } from "../lib/run.js";
import { round, summarize } from "../lib/statistics.js";

/** The table, its index, and its TOAST table and index. */
const filesPerTable = 4;
const tablesPerTransaction = 100;

export async function measureManyFiles(directory: string, files: number, rounds: number) {
  const { plain, product } = await rewinds(directory, files, rounds);
  return {
    plainRewindCpuSeconds: round(summarize(plain).median, 2),
    rewindCpuSeconds: round(summarize(product).median, 2),
    smallDeletionMB: deletionMB(join(directory, "copy"), files / 4),
    deletionMB: deletionMB(join(directory, "copy"), files),
  };
}

async function rewinds(directory: string, files: number, rounds: number) {
  let old = await RejoinServer.create("c", directory, { checksums: true });
  let next = await RejoinServer.create("d", directory, { checksums: true });
  const [plain, product]: [number[], number[]] = [[], []];
  try {
    note(`creating ${files} files`);
    const settings = "wal_keep_size = '128MB'\nshared_buffers = '128MB'\nmax_wal_size = '1GB'\n";
    await old.initialise(undefined, settings);
    await old.start();
    await old.query("CREATE TABLE spaced (n int); CREATE TABLE mark (t text)");
    await old.mark(2, 5);
    for (let first = 0; first < files / filesPerTable; first += tablesPerTransaction) {
      const create = (_: unknown, n: number) => `CREATE TABLE t${first + n} (n int PRIMARY KEY, t text)`;
      await old.query(Array.from({ length: tablesPerTransaction }, create).join(";"));
    }
    await makeStandby(next, old, settings);
    for (let number = 1; number <= rounds; number++) {
      await old.query("CHECKPOINT");
      await diverge(old, next, String(number), "stop");
      const copy = join(directory, "copy");
      execFileSync("cp", ["-a", old.pgdata, copy]);
      plain.push(await cpuSecondsOf(() => runTool("pg_rewind", ["-D", copy, "--source-server", next.dsn])));
      removeTreeSync(copy, "own");
      await old.ask(next);
      product.push(await cpuSecondsOf(() => rejoin(old)));
      note(`rewind ${number} of ${rounds}: plain ${plain.at(-1)} s of CPU time, prepare ${product.at(-1)} s`);
      await startsAndStreams(old, next);
      [old, next] = [next, old];
    }
    return { plain, product };
  } finally {
    for (const server of [old, next]) await server.destroy();
  }
}

async function rejoin(node: RejoinServer): Promise<void> {
  const result = await node.prepare();
  if (result.action !== "rewound") throw new Error(`not rewound: ${result.text}`);
}

/** The CPU time of the programs that `work` runs and waits for. That leaves out the source's server. */
async function cpuSecondsOf(work: () => Promise<unknown>): Promise<number> {
  const childrenTicks = () => {
    const fields = readFileSync("/proc/self/stat", "utf8")
      .replace(/^.*\) /s, "")
      .split(" ");
    return Number(fields[13]) + Number(fields[14]);
  };
  execFileSync("sync");
  const before = childrenTicks();
  await work();
  return (childrenTicks() - before) / 100;
}

function deletionMB(copy: string, files: number): number {
  const database = join(copy, "base", "5");
  mkdirSync(database, { recursive: true });
  for (let number = 0; number < files; number++) writeFileSync(join(database, String(16_384 + number)), "");
  const program = fileURLToPath(new URL("./delete-tree.js", import.meta.url));
  return round(Number(execFileSync(process.execPath, [program, copy], { encoding: "utf8" })) / 1024);
}
