/** Runs a server under callgrind, and counts what one of its backends executes. */
import { execFile, spawn } from "node:child_process";
import { closeSync, openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type pg from "pg";
import type { DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { account } from "../../test/harness/installation.js";

/** Nothing else calls this function. Each call makes callgrind write its counts and start again from zero. */
const marker = "pg_trigger_depth";

/** The instructions in these depend on how long the client and the standbys take. */
const waits = ["secure_read", "SyncRepWaitForLSN"];

const pipes = (directory: string) => `--vgdb-prefix=${join(directory, "vgdb")}`;

/** Processes are not instrumented until `instrument` asks for it, and the agent runs outside valgrind. */
export function startUnderCallgrind(node: DemoNode, args: readonly string[]): void {
  const { bindir, directory } = node.cluster;
  const options = [
    ...["--tool=callgrind", "--quiet", "--instr-atstart=no", `--dump-before=${marker}`, pipes(directory)],
    ...[...waits.map((name) => `--toggle-collect=${name}`), "--collect-atstart=yes"],
    // A forked process takes requests only with the first option. The second leaves out the programs that it runs.
    ...["--trace-children=yes", "--trace-children-skip=*"],
    `--callgrind-out-file=${join(directory, "callgrind.%p")}`,
  ];
  const log = openSync(node.logFile, "a");
  spawn("valgrind", [...options, join(bindir, "postgres"), "-D", node.pgdata, ...args], {
    ...account,
    cwd: directory,
    detached: true,
    stdio: ["ignore", log, log],
    env: { PATH: process.env.PATH, LANG: "C.UTF-8", HOME: directory },
  }).unref();
  closeSync(log);
}

/** Returns a function that counts the instructions of the client's backend during `work`. */
export async function instrument(
  { cluster: { directory } }: DemoNode,
  client: pg.Client,
): Promise<(work: () => Promise<void>) => Promise<number>> {
  const pid = (await client.query<{ pid: number }>("SELECT pg_backend_pid() AS pid")).rows[0]?.pid;
  const args = [pipes(directory), `--pid=${pid}`, "--max-invoke-ms=0", "instrumentation", "on"];
  const request = promisify(execFile)("vgdb", args, { ...account, cwd: directory, env: { PATH: process.env.PATH } });
  let isAnswered = false;
  const answered = Promise.allSettled([request]).then(() => {
    isAnswered = true;
  });
  // Valgrind looks for requests only while the process runs.
  while (!isAnswered) await client.query("SELECT 1");
  await answered;
  await request;
  let dumps = 0;
  const dump = async () => {
    await client.query(`SELECT ${marker}()`);
    dumps += 1;
  };
  return async (work) => {
    await dump();
    await work();
    await dump();
    const file = join(directory, `callgrind.${pid}.${dumps}`);
    const total = Number(/^totals: (\d+)/m.exec(readFileSync(file, "utf8"))?.[1]);
    if (!(total > 0)) throw new Error(`${file} has no instruction count`);
    return total;
  };
}
