/** The checks of an upgrade that concern state which a copy of the schema does not have. */
import { isUserSlot } from "../../../control/retention/slot-rules.js";
import type { LiveServer } from "./live-server.js";
import type { Holdings, Problem } from "./types.js";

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

const obstaclesInEachDatabase: readonly Check[] = [
  {
    sql: `SELECT format('%s of subscription "%s"', srrelid::regclass, subname) AS name
            FROM pg_subscription_rel JOIN pg_subscription s ON s.oid = srsubid WHERE srsubstate NOT IN ('i', 'r')`,
    problem: (name) => `table ${name} is being synchronized, which pg_upgrade refuses`,
    fix: "Wait until the initial copy has finished.",
  },
  {
    sql: `SELECT format('%s in database "%s"', indexrelid::regclass, current_database()) AS name
            FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE relkind = 'i' AND NOT indisvalid`,
    problem: (name) => `index ${name} is invalid, and pg_upgrade would drop it`,
    fix: "Rebuild it or drop it. If it is being built, wait for that.",
  },
  {
    // A recreated information_schema has high OIDs too.
    sql: `SELECT format('%s in database "%s"', pg_describe_object(o.tableoid, o.oid, 0), current_database()) AS name
            FROM (SELECT tableoid, oid, relnamespace, relkind = 'r' AND relname !~ '^sql_' FROM pg_class WHERE relkind IN ('r', 'm', 'v', 'S')
                  UNION ALL SELECT tableoid, oid, pronamespace, proname !~ '^_pg_' FROM pg_proc
                  UNION ALL SELECT tableoid, oid, oprnamespace, true FROM pg_operator
                  UNION ALL SELECT tableoid, oid, cfgnamespace, true FROM pg_ts_config
                  UNION ALL SELECT tableoid, oid, dictnamespace, true FROM pg_ts_dict) o (tableoid, oid, namespace, is_unknown)
            JOIN pg_namespace n ON n.oid = namespace
           WHERE o.oid >= 16384 AND (nspname = 'pg_catalog' OR nspname = 'information_schema' AND is_unknown)
             AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = o.tableoid AND objid = o.oid AND deptype IN ('e', 'i'))`,
    problem: (name) => `${name} is in a system schema, and pg_upgrade would drop it`,
    fix: "Move it to another schema, or drop it and create it again after the upgrade.",
  },
];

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

/** For the primary. */
export async function checkDatabases(server: LiveServer): Promise<Problem[]> {
  const problems = await run(server, obstacles);
  for (const database of await server.databases())
    problems.push(...(await run(server, obstaclesInEachDatabase, database)));
  return problems;
}

export function databaseWarnings(server: LiveServer): Promise<Problem[]> {
  return run(server, [foreignStandbys]);
}

export async function readHoldings(server: LiveServer): Promise<Holdings> {
  const sql = `SELECT current_setting('data_checksums')::bool AS "hasChecksums", current_setting('track_commit_timestamp')::bool AS "hasCommitTimestamps",
    ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE NOT temporary) AS slots`;
  const [row] = (await server.rows<Holdings>(null, sql)) as [Holdings];
  return { ...row, slots: row.slots.filter(isUserSlot) };
}
