/** The checks of an upgrade that concern state which a copy of the schema does not have. They run on the primary. */
import type { LiveServer } from "./live-server.js";
import type { Problem } from "./types.js";

interface Check {
  /** Returns a `name` for each case. */
  readonly sql: string;
  readonly problem: (name: string) => string;
  readonly fix: string;
}

const obstacles: readonly Check[] = [
  {
    sql: "SELECT gid AS name FROM pg_prepared_xacts WHERE prepared < now() - interval '10 s'",
    problem: (name) => `transaction "${name}" is prepared, and pg_upgrade refuses prepared transactions`,
    fix: "Commit it or roll it back.",
  },
  {
    sql: "SELECT datname AS name FROM pg_database WHERE (NOT datallowconn OR datconnlimit = -2) AND datname <> 'template0'",
    problem: (name) => `database "${name}" does not accept connections, which pg_upgrade needs`,
    fix: "Allow connections to it, or drop it.",
  },
  {
    sql: "SELECT datname AS name FROM pg_database WHERE datallowconn AND datname = 'template0'",
    problem: (name) => `database "${name}" accepts connections, which pg_upgrade refuses`,
    fix: "Run ALTER DATABASE template0 ALLOW_CONNECTIONS false.",
  },
  {
    sql: `SELECT last_failed_wal AS name FROM pg_stat_archiver WHERE last_failed_time > coalesce(last_archived_time, '-infinity')
             AND last_failed_wal || '.ready' IN (SELECT name FROM pg_ls_archive_statusdir())`,
    problem: (name) => `archiving fails at ${name}, and an upgrade would leave a gap in the archive`,
    fix: "Repair the archive, and let the archiver catch up.",
  },
  {
    sql: "SELECT spcname AS name FROM pg_tablespace WHERE pg_tablespace_location(oid) LIKE 'pg_tblspc/%'",
    problem: (name) => `tablespace "${name}" is an in-place tablespace, which cannot be upgraded`,
    fix: "Move its contents to another tablespace, and drop it.",
  },
];

/** From this version on, pg_upgrade keeps the state of subscriptions. */
const subscriptionsKeptSince = 17;

/** Each database has its own list. */
const unfinishedTables: Check = {
  sql: `SELECT format('%s of subscription "%s"', srrelid::regclass, subname) AS name
          FROM pg_subscription_rel JOIN pg_subscription s ON s.oid = srsubid WHERE srsubstate NOT IN ('i', 'r')`,
  problem: (name) => `table ${name} is being synchronized, which pg_upgrade refuses`,
  fix: "Wait until the initial copy has finished.",
};

const forgottenSubscriptions: Check = {
  sql: "SELECT subname AS name FROM pg_subscription",
  problem: (name) => `subscription "${name}" will be disabled, and will forget its tables and its position`,
  fix: "Stop writes on the publisher and let it catch up first. Afterwards, run ALTER SUBSCRIPTION with ENABLE and with REFRESH PUBLICATION WITH (copy_data = false), and only then resume the writes.",
};

const foreignStandbys: Check = {
  sql: `SELECT application_name AS name FROM pg_stat_replication r
         WHERE state <> 'backup' AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = r.pid)`,
  problem: (name) => `replication client "${name}" is not a member, and cannot follow the new version`,
  fix: "Rebuild it after the upgrade.",
};

async function run(server: LiveServer, checks: readonly Check[], database: string | null = null): Promise<Problem[]> {
  const problems: Problem[] = [];
  await server.session(database, async (client) => {
    for (const { sql, problem, fix } of checks) {
      for (const { name } of (await client.query<{ name: string }>(sql)).rows)
        problems.push({ problem: problem(name), fix });
    }
  });
  return problems;
}

export async function checkDatabases(server: LiveServer, from: number): Promise<Problem[]> {
  const problems = await run(server, obstacles);
  if (from < subscriptionsKeptSince) return problems;
  const sql = "SELECT DISTINCT datname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datallowconn";
  for (const { datname } of await server.rows<{ datname: string }>(null, sql))
    problems.push(...(await run(server, [unfinishedTables], datname)));
  return problems;
}

export function databaseWarnings(server: LiveServer, from: number): Promise<Problem[]> {
  return run(server, [foreignStandbys, ...(from < subscriptionsKeptSince ? [forgottenSubscriptions] : [])]);
}
