/** Creates large servers and copies them with plain pg_basebackup, the baseline for pg_replica's own copies. */
import { execFileSync, spawnSync } from "node:child_process";
import { join } from "node:path";
import { bindir, account as user } from "../../test/harness/installation.js";

/** Inserts rows of 1 kB, in batches small enough for checkpoints to keep up. */
export async function fill(query: (sql: string) => Promise<unknown>, gigabytes: number): Promise<void> {
  await query("CREATE TABLE big (n int, filler text)");
  await query("ALTER TABLE big ALTER filler SET STORAGE plain");
  const rows = Math.ceil((gigabytes * 2 ** 30) / 1024);
  const piece = 200_000;
  for (let from = 1; from <= rows; from += piece) {
    const to = Math.min(rows, from + piece - 1);
    await query(`INSERT INTO big SELECT n, repeat(md5(n::text), 30) FROM generate_series(${from}, ${to}) n`);
  }
  await query("VACUUM FREEZE ANALYZE big");
  await query("CHECKPOINT");
}

export function plainCopy(dsn: string, target: string): void {
  // The pg_basebackup options that pg_replica uses, except the name.
  const args = ["-d", dsn, "-D", target, "-c", "fast", "-X", "stream", "--no-manifest", "--no-password"];
  const result = spawnSync(join(bindir, "pg_basebackup"), args, {
    ...user,
    cwd: "/",
    stdio: ["ignore", "ignore", "pipe"],
  });
  if (result.status !== 0) throw new Error(`pg_basebackup: ${result.stderr}`);
}

/** Flush now, or the previous round's dirty pages would be written during this one. */
const flushDisk = () => execFileSync("sync");

/** Returns the duration of `work` in seconds. */
export async function timed(work: () => Promise<void> | void): Promise<number> {
  flushDisk();
  const startMs = performance.now();
  await work();
  return (performance.now() - startMs) / 1000;
}

/** @throws Error if the option is not a number of at least `least` */
export function numberFrom(least: number, option: string, text: string): number {
  const value = Number(text);
  if (!(value >= least)) throw new Error(`${option} must be a number of at least ${least}, not "${text}"`);
  return value;
}
