/** The machines of one cluster, its data and its load. */
import { bindir, major } from "../../test/harness/installation.js";
import { Machine } from "../../test/lab/machines.js";
import type { Network } from "../../test/lab/network.js";

export const hosts = ["a", "b", "c", "etcd"];
export const home = "/var/lib/postgresql";
export const pgdata = `${home}/data`;
export const asPostgres = `setpriv --reuid postgres --regid postgres --init-groups env -C / HOME=${home} PGDATA=${pgdata}`;

export interface Place {
  readonly network: Network;
  /** Every machine sees it. */
  readonly directory: string;
  /** How many databases of 100 tables to add. */
  readonly databases: number;
}

/** The primary comes first. */
export type Nodes = readonly [Machine, Machine, Machine];

export async function withNodes<T>({ network, directory }: Place, use: (nodes: Nodes) => Promise<T>): Promise<T> {
  const boot = (name: string) => Machine.boot(network, name, directory);
  const nodes = await Promise.all([boot("a"), boot("b"), boot("c")]);
  try {
    return await use(nodes);
  } finally {
    for (const machine of nodes) machine.destroy();
  }
}

export async function linkPrograms(nodes: Nodes): Promise<void> {
  for (const machine of nodes) await machine.run(`ln -s ${bindir}/{initdb,pg_*,postgres,psql} /run/bin`);
}

/** Creates the databases, and starts a client that commits 100 times a second until its server stops. */
export async function load(primary: Machine, { databases }: Place): Promise<void> {
  await primary.sql("CREATE DATABASE d1; CREATE TABLE writes (at timestamptz DEFAULT now())");
  await primary.sql(
    "SELECT format('CREATE TABLE t%s AS SELECT 1 AS id', n) FROM generate_series(1, 100) n \\gexec",
    "d1",
  );
  const strategy = major >= 15 ? "STRATEGY file_copy" : "";
  await primary.sql(
    `SELECT format('CREATE DATABASE d%s TEMPLATE d1 ${strategy}', n) FROM generate_series(2, ${databases}) n \\gexec`,
  );
  await primary.run(`echo 'INSERT INTO writes DEFAULT VALUES' > /run/insert.sql
    ${asPostgres} ${bindir}/pgbench -n -R 100 -T 3600 -f /run/insert.sql postgres &> /dev/null &`);
}

/** Returns how long `work` took, in milliseconds. */
export async function timed(work: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now();
  await work();
  return Math.round(performance.now() - startedMs);
}
