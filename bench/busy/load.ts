/** The load before a fault. It goes straight to the primary, and ends with it. */
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type pg from "pg";
import { Pgbench } from "../../test/clients/pgbench.js";
import { query } from "../scale/load.js";
import type { Stage } from "./system.js";

/** TPC-B, in which the history also says which client wrote a row. */
const script = (scale: number) => `\\set aid random(1, ${100_000 * scale})
\\set tid random(1, ${10 * scale})
\\set bid random(1, ${scale})
\\set delta random(-5000, 5000)
BEGIN;
UPDATE pgbench_accounts SET abalance = abalance + :delta WHERE aid = :aid;
SELECT abalance FROM pgbench_accounts WHERE aid = :aid;
UPDATE pgbench_tellers SET tbalance = tbalance + :delta WHERE tid = :tid;
UPDATE pgbench_branches SET bbalance = bbalance + :delta WHERE bid = :bid;
INSERT INTO pgbench_history VALUES (:tid, :bid, :aid, :delta, now(), :client_id);
END;
`;

/** pgbench writes its log when it exits, so its clients must notice a silent host. */
const database = "dbname=postgres tcp_user_timeout=2000 keepalives_idle=1 keepalives_interval=1";
const logPrefix = "commits";

/** pgbench, with a record of the commits that each of its clients was told of. */
export class Commits {
  readonly #directory: string;
  readonly #pgbench: Pgbench;

  /** pgbench_history must be empty. @param rate transactions per second, or null to saturate the server */
  constructor({ directory, options }: Stage, primary: pg.ClientConfig, rate: number | null) {
    this.#directory = directory;
    for (const log of this.#logs()) rmSync(log);
    const file = join(directory, "tpcb.sql");
    writeFileSync(file, script(options.scale));
    const more = ["-f", file, "--log", `--log-prefix=${join(directory, logPrefix)}`];
    this.#pgbench = Pgbench.start(options.bindir, { ...primary, database }, options.clients, rate ?? undefined, more);
  }

  /** @throws Error if a client has given up, because the load would then be lighter than stated */
  async runFor(seconds: number): Promise<void> {
    await this.#pgbench.commitsFor(seconds);
    const [abort] = this.#pgbench.aborts;
    if (abort !== undefined) throw new Error(`the load failed before the fault: ${abort}`);
  }

  /** @returns the number of acknowledged commits of each client */
  async stop(): Promise<Map<number, number>> {
    const { transactions, errors } = await this.#pgbench.stop();
    const told = new Map<number, number>();
    const lines = this.#logs().flatMap((log) => readFileSync(log, "utf8").split("\n").filter(Boolean));
    if (transactions === 0 || lines.length !== transactions)
      throw new Error(`pgbench logged ${lines.length} of ${transactions} transactions: ${errors[0]}`);
    for (const client of lines.map((line) => Number.parseInt(line, 10))) told.set(client, (told.get(client) ?? 0) + 1);
    return told;
  }

  #logs(): string[] {
    const names = readdirSync(this.#directory).filter((name) => name.startsWith(`${logPrefix}.`));
    return names.map((name) => join(this.#directory, name));
  }
}

/** @returns the number of commits of each client that this server has */
export async function storedCommits(server: pg.ClientConfig): Promise<Map<number, number>> {
  const { rows } = await query(server, "SELECT filler::int AS client, count(*)::int FROM pgbench_history GROUP BY 1");
  return new Map(rows.map(({ client, count }) => [client, count]));
}

/**
 * A client commits one transaction after the other, so a server has the first few of them. Each client is counted alone,
 * because another's commit that was never acknowledged would hide a loss in the total.
 */
export function countLoss(told: ReadonlyMap<number, number>, stored: ReadonlyMap<number, number>) {
  let [acknowledged, lost] = [0, 0];
  for (const [client, count] of told) {
    acknowledged += count;
    lost += Math.max(0, count - (stored.get(client) ?? 0));
  }
  return { acknowledged, lost };
}

/** Writes about 1 kB of WAL for each row. */
export function bulkInsert(rows: number): string {
  return `INSERT INTO bulk SELECT repeat('x', 1000) FROM (SELECT generate_series(1, ${rows})) AS series`;
}
