/** pgbench's tables, and a pgbench that works only while it is its turn. */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type pg from "pg";
import { withClient } from "../../src/cli/demo/cluster-writer.js";
import { type DemoCluster, serverAccount } from "../../src/cli/demo/demo-cluster.js";
import { toClientConfig } from "../../src/postgres/client/conninfo.js";
import { readTransactions } from "./overhead-result.js";

export interface Load {
  /** Which script pgbench runs. */
  readonly args: readonly string[];
  /** No transaction of that script gets by without it. */
  readonly table: string;
  readonly clients: number;
}

/** Where the load goes; its sessions can be told from all others by it. */
export const database = "bench";
const deadlineMs = 60_000;
/** Never reached: `finish()` rings its alarm. */
const durationSeconds = 86_400;

/** Of both sides. */
export function serverSettings(fsync: "on" | "off"): Readonly<Record<string, string>> {
  return {
    shared_buffers: "512MB",
    fsync,
    // Nothing but the benchmark's own work may happen during a run.
    autovacuum: "off",
    max_wal_size: "8GB",
    checkpoint_timeout: "1h",
    // A promotion or a copy leaves no WAL files to use again; the other side must not profit from those that it has.
    wal_recycle: "off",
    wal_init_zero: "off",
    // So soon after a checkpoint each update would write its page into the WAL, which takes long, and not always as long.
    full_page_writes: "off",
  };
}

/** One of PostgreSQL's programs, as the owner of the servers. */
export function runTool({ bindir, directory }: DemoCluster, name: string, args: readonly string[]) {
  return promisify(execFile)(join(bindir, name), args, { cwd: directory, ...(serverAccount() ?? {}) });
}

/** For libpq, without a database. */
export function connectionTo({ user, passfile }: DemoCluster, port: number): string {
  return `host=127.0.0.1 port=${port} user=${user} passfile=${passfile}`;
}

async function execute(cluster: DemoCluster, port: number, where: string, sql: string): Promise<void> {
  await runTool(cluster, "psql", ["-qXc", sql, `${connectionTo(cluster, port)} dbname=${where}`]);
}

/** Those of pgbench, and `single` for single inserts. */
export async function makeTables(cluster: DemoCluster, port: number, scale: number): Promise<void> {
  await execute(cluster, port, "postgres", `CREATE DATABASE ${database}`);
  const table = "CREATE TABLE single (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, at timestamptz NOT NULL)";
  await execute(cluster, port, database, `${table}; CREATE EXTENSION pg_prewarm`);
  await runTool(cluster, "pgbench", ["-iqs", String(scale), `${connectionTo(cluster, port)} dbname=${database}`]);
}

/** To be called before each heat. */
export async function levelTables(cluster: DemoCluster, port: number): Promise<void> {
  // Each transaction of TPC-B scans them, and they do not grow alike on both sides: one that has grown gets another plan.
  await execute(cluster, port, database, "VACUUM (FULL, ANALYZE) pgbench_branches, pgbench_tellers");
  // Reading pages in would make both sides slower alike, and so hide what one costs more.
  await execute(cluster, port, database, "SELECT pg_prewarm('pgbench_accounts'), pg_prewarm('pgbench_accounts_pkey')");
}

/** Those that this process may run on. */
function processors(): number[] {
  const list = /^Cpus_allowed_list:\s+(.+)$/m.exec(readFileSync("/proc/self/status", "utf8"))?.[1] ?? "0";
  return list.split(",").flatMap((range) => {
    const [first = 0, last = first] = range.split("-").map(Number);
    return Array.from({ length: last - first + 1 }, (_, index) => first + index);
  });
}

/** One process of pgbench, for one processor. */
interface Part {
  readonly processor: number;
  readonly running: ReturnType<typeof runTool>;
}

/**
 * A client and its backend are bound to the same processor. Left alone they stay wherever the kernel has put them first, together or
 * apart, which changes a run by a twentieth. Together they are fastest, so that whatever is added to a statement shows most.
 */
export class Pgbench {
  readonly #parts: readonly Part[];
  /** One that stands still would stay for ever, however the bench ends. */
  readonly #kill = () => this.#signal("SIGKILL");
  readonly #ended: Promise<ReadonlyArray<{ readonly stdout: string }>>;

  private constructor(cluster: DemoCluster, connection: string, { args, clients }: Load) {
    const used = processors().slice(0, clients);
    this.#parts = used.map((processor, index) => {
      const size = ["-c", Math.ceil((clients - index) / used.length), "-T", durationSeconds].map(String);
      const all = ["-n", "-M", "prepared", ...size, ...args, `${connection} application_name=pgbench${processor}`];
      return { processor, running: runTool(cluster, "pgbench", all) };
    });
    this.#ended = Promise.all(this.#parts.map(({ running }) => running));
    process.on("exit", this.#kill);
  }

  /** Connected, and paused before its first commit: all that it counts happens in its turns. */
  static async ready(cluster: DemoCluster, port: number, load: Load): Promise<Pgbench> {
    const connection = `${connectionTo(cluster, port)} dbname=${database}`;
    return withClient(toClientConfig(connection), async (client) => {
      await client.query(`BEGIN; LOCK TABLE ${load.table}`);
      const pgbench = new Pgbench(cluster, connection, load);
      // Each connects all its clients first, and then stands in the first PREPARE.
      const allWait = async () =>
        (await client.query("SELECT FROM pg_locks WHERE NOT granted")).rows.length >= pgbench.#parts.length;
      await Promise.race([pgbench.#ended, cluster.waitFor("pgbench to connect", allWait, deadlineMs)]);
      pgbench.pause();
      await client.query("ROLLBACK");
      for (const part of pgbench.#parts) await bind(part, client);
      return pgbench;
    });
  }

  pause(): void {
    this.#signal("SIGSTOP");
  }

  resume(): void {
    this.#signal("SIGCONT");
  }

  /** @returns how many transactions it has made @throws Error when one has failed */
  async finish(): Promise<number> {
    this.#signal("SIGALRM");
    this.resume();
    const outputs = await this.#ended;
    process.off("exit", this.#kill);
    return outputs.reduce((sum, { stdout }) => sum + readTransactions(stdout), 0);
  }

  #signal(signal: NodeJS.Signals): void {
    for (const { running } of this.#parts) running.child.kill(signal);
  }
}

async function bind({ processor, running }: Part, client: pg.Client): Promise<void> {
  const sql = "SELECT pid FROM pg_stat_activity WHERE application_name = $1";
  const { rows } = await client.query<{ pid: number }>(sql, [`pgbench${processor}`]);
  for (const { pid } of [running.child, ...rows])
    await promisify(execFile)("taskset", ["-pc", `${processor}`, `${pid}`]);
}
