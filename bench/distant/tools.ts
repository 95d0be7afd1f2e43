/** Runs and times the bare tools. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { account, bindir } from "../../test/harness/installation.js";

export const limitMs = 3_600_000;

export function run(program: string, ...args: string[]): Promise<unknown> {
  const { PATH, PGPASSFILE } = process.env;
  const env = { PATH, PGPASSFILE, PG_REPLICA_DISABLE: "1", PGUSER: "postgres" };
  return promisify(execFile)(program, args, { cwd: "/", env, ...account }).catch(({ message, stdout }) => {
    throw new Error(`${message}${stdout}`);
  });
}

export const pgCtl = (data: string, ...args: string[]) =>
  run(join(bindir, "pg_ctl"), "-D", data, "-t", "3600", ...args);
export const plainServer = (directory: string) => `-k ${directory} -p 5432 -h '' -c shared_preload_libraries=`;

export async function timed(work: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now();
  await work();
  return Math.round(performance.now() - startedMs);
}
