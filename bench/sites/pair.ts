/** Two clusters of three machines that `setup` has made, of which the second follows the first, and their application. */

import type pg from "pg";
import { ClusterWriter, withClient } from "../../src/cli/demo/cluster-writer.js";
import { waitFor } from "../../test/harness/wait.js";
import type { Way } from "../../test/lab/cuts.js";
import { Machine, tokenIn } from "../../test/lab/machines.js";
import { note, unlessStopped } from "../lib/run.js";
import { leaseMs, roundTripMs, type Stage } from "./stage.js";

const eastHosts = ["p", "q", "r"];
const westHosts = ["x", "y", "z"];
export const pairHosts: readonly string[] = [...eastHosts, ...westHosts];
export const waysBetweenSites = eastHosts.flatMap((one) =>
  westHosts.flatMap((other): Way[] => [
    [one, other],
    [other, one],
  ]),
);
const deadlineMs = 180_000;
let writers = 0;

export class Site {
  /** @param ca the first cluster's, which is all that the application is ever given */
  constructor(
    readonly machines: readonly Machine[],
    private readonly ca: string,
  ) {}

  /** The value of --upstream for the other cluster. */
  get hosts(): string {
    return this.machines.map(({ address }) => address).join();
  }

  #login({ address: host }: Machine): pg.ClientConfig {
    return { host, port: 5432, user: "app", password: "secret", database: "postgres", ssl: { ca: this.ca, host } };
  }

  /** Starts a client that never stops trying to write. Each write returns its token, and a position before its commit. */
  startWriter(): ClusterWriter {
    const writer = new ClusterWriter({
      table: "writes",
      servers: this.machines.map((machine) => ({ name: machine.name, config: this.#login(machine) })),
      firstId: ++writers * 1_000_000_000,
      pauseMs: 5,
      retryMs: 100,
      returning: "(pg_replica.lease()).token || ' ' || pg_current_wal_insert_lsn()",
    });
    writer.start();
    return writer;
  }

  /** Runs a query as the application on every node. */
  askAll<T extends pg.QueryResultRow>(sql: string): Promise<T[][]> {
    const ask = async (client: pg.Client) => (await client.query<T>(sql)).rows;
    return Promise.all(this.machines.map((machine) => withClient(this.#login(machine), ask)));
  }

  /** Waits until two nodes stream from the third, which is the primary or streams too. @returns the third */
  waitForLeader(): Promise<Machine> {
    const sql = `SELECT (pg_replica.lease()).open OR EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming') AS up,
      (SELECT count(*)::int FROM pg_stat_replication WHERE application_name ~ '^pg_replica_' AND state = 'streaming') AS senders`;
    const find = async () => {
      const rows = (await this.askAll<{ up: boolean; senders: number }>(sql)).flat();
      return this.machines[rows.findIndex(({ up, senders }) => up && senders === 2)] ?? JSON.stringify(rows);
    };
    return waitFor(`${this.hosts} to stream`, find, deadlineMs, 500);
  }
}

export type Pair = readonly [east: Site, west: Site];

export async function withPair<T>({ network }: Stage, use: (pair: Pair) => Promise<T>): Promise<T> {
  if (process.getuid?.() !== 0) throw new Error("setup needs root; otherwise use --only latency,site-loss");
  const machines = await Promise.all(pairHosts.map((name) => Machine.boot(network, name)));
  const [east, west] = [machines.slice(0, 3), machines.slice(3)];
  const run = async () => {
    await network.worsen(waysBetweenSites, { loss: 0, delayMs: roundTripMs / 2 });
    const first = await setUp(
      east,
      `--set pg_replica.failover_timeout_ms=${leaseMs} --set log_min_error_statement=panic`,
    );
    await first.sql(`CREATE ROLE app LOGIN PASSWORD 'secret' IN ROLE pg_monitor;
      CREATE TABLE writes (id bigint PRIMARY KEY, at timestamptz DEFAULT clock_timestamp()); GRANT ALL ON writes TO app`);
    await first.run("pg_replica config allow samenet --ssl --user app --yes");
    await setUp(west, `--follow ${tokenIn(await first.run("pg_replica token create"))}`);
    const ca = await first.run("cat /var/lib/pg_replica/ca.crt");
    note("both clusters are set up");
    return use([new Site(east, ca), new Site(west, ca)]);
  };
  try {
    return await unlessStopped(run());
  } catch (error) {
    for (const machine of machines) note(`log of ${machine.name}:\n${(await machine.log()).slice(-3000)}`);
    throw error;
  } finally {
    for (const machine of machines) machine.destroy();
  }
}

/** @returns the first machine */
async function setUp(machines: readonly Machine[], options: string): Promise<Machine> {
  const [first, ...others] = machines as [Machine, ...Machine[]];
  const setup = "apt-get install pg-replica; pg_replica setup --yes --no-memory-sizing";
  const token = tokenIn(await first.run(`${setup} ${options}`));
  for (const machine of others) await machine.run(`${setup} --join ${token}`);
  return first;
}

export async function waitForWrites(writer: ClusterWriter, sinceMs = performance.now()): Promise<void> {
  const hasWritten = () =>
    writer.acknowledged.filter(({ sentMs }) => sentMs > sinceMs).length >= 50 || writer.describe();
  await waitFor("50 acknowledged writes", hasWritten, deadlineMs);
}

export function writesOf({ acknowledged }: ClusterWriter) {
  return acknowledged.map((write) => {
    const [token = "", lsn = ""] = (write.returned ?? "").split(" ");
    return { ...write, token, lsn };
  });
}

/** Waits until all six nodes have the same rows. @returns their IDs */
export function commonRows(pair: Pair): Promise<Set<number>> {
  const compare = async () => {
    const sql = "SELECT id, at::text FROM writes ORDER BY id";
    const nodes = (await Promise.all(pair.map((site) => site.askAll<{ id: string }>(sql)))).flat();
    const isSame = new Set(nodes.map((rows) => JSON.stringify(rows))).size === 1;
    return isSame ? new Set(nodes[0]?.map(({ id }) => Number(id))) : `${nodes.map((rows) => rows.length)} rows`;
  };
  return waitFor("every node to have the same rows", compare, deadlineMs, 500);
}

export interface LogCounts {
  readonly rewinds: number;
  readonly fullCopies: number;
  /** Of the application. */
  readonly refusedLogins: number;
}

export async function countInLogs(pair: Pair, since?: LogCounts): Promise<LogCounts> {
  const logs = (await Promise.all(pair.flatMap(({ machines }) => machines.map((one) => one.log())))).join("\n");
  const count = (key: keyof LogCounts, pattern: RegExp) => (logs.match(pattern)?.length ?? 0) - (since?.[key] ?? 0);
  return {
    rewinds: count("rewinds", /rewinding to the history of/g),
    fullCopies: count("fullCopies", /full copy: /g),
    refusedLogins: count("refusedLogins", /FATAL: .*(pg_hba\.conf|authentication failed).*user "app"/g),
  };
}
