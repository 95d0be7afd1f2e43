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

/** Creates the databases, and starts a client that commits 100 times a second and reconnects when its server restarts. */
export async function load(primary: Machine, { databases }: Place): Promise<void> {
  await primary.sql(
    "CREATE DATABASE d1; CREATE TABLE writes (at timestamptz DEFAULT now(), pid int DEFAULT pg_backend_pid())",
  );
  await primary.sql(
    "SELECT format('CREATE TABLE t%s AS SELECT 1 AS id', n) FROM generate_series(1, 100) n \\gexec",
    "d1",
  );
  const strategy = major >= 15 ? "STRATEGY file_copy" : "";
  await primary.sql(
    `SELECT format('CREATE DATABASE d%s TEMPLATE d1 ${strategy}', n) FROM generate_series(2, ${databases}) n \\gexec`,
  );
  await primary.run(`echo 'INSERT INTO writes DEFAULT VALUES' > /run/insert.sql
    until ${asPostgres} ${bindir}/pgbench -n -R 100 -T 3600 -f /run/insert.sql postgres; do sleep 0.1; done &> /dev/null &`);
}

/**
 * Returns the client's longest wait between two commits during `work`, in milliseconds. A row has the time at which its
 * transaction began, so every row but a session's first shows that a commit has been acknowledged.
 */
export async function longestPause(primary: Machine, work: () => Promise<unknown>): Promise<number> {
  const began = await primary.sql("SELECT now()");
  await work();
  const ended = await primary.sql("SELECT now()");
  await primary.waitForRows(`SELECT count(*) > 1 FROM writes WHERE at > '${ended}'`, "t");
  const longest = await primary.sql(`WITH
    numbered AS (SELECT at, row_number() OVER (PARTITION BY pid ORDER BY at) AS n FROM writes),
    commits AS (SELECT at FROM numbered WHERE n > 1 AND at > '${began}' UNION SELECT '${began}'),
    pauses AS (SELECT at - lag(at) OVER (ORDER BY at) AS pause FROM commits)
    SELECT round(extract(epoch FROM max(pause)) * 1000) FROM pauses`);
  return Number(longest);
}

/** Returns a new directory for backups, which every machine sees. */
export async function createRepository(machine: Machine, { directory }: Place): Promise<string> {
  return machine.run(`path=$(mktemp -d -p ${directory}); chown postgres $path; echo $path`);
}

/** Returns how long `work` took, in milliseconds. */
export async function timed(work: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now();
  await work();
  return Math.round(performance.now() - startedMs);
}
