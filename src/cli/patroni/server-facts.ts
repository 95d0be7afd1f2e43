/** Reads the state of the server that Patroni runs, with Patroni's own superuser login. */
import { join } from "node:path";
import { oneRow, withConnection } from "../../postgres/client/connection.js";
import { formatConninfo, withParameters } from "../../postgres/client/conninfo.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { readFileIfThere } from "../../storage/durable-file.js";
import { CliError, describeError } from "../errors.js";
import type { Entry } from "./source.js";

export interface ServerFacts {
  readonly slots: ReadonlyArray<{ readonly name: string; readonly type: string; readonly isActive: boolean }>;
  readonly maxSlots: number;
  /** The value of synchronous_standby_names. */
  readonly list: string;
  /** The limits that a restart under pg_replica may raise, and that a standby needs to be at least as high. */
  readonly rising: readonly string[];
  readonly hasFewSenders: boolean;
  /** The first line of a configuration file with which the server would not start. */
  readonly brokenLine: string | null;
}

const factsSql = `SELECT
  (SELECT coalesce(json_agg(json_build_object('name', slot_name, 'type', slot_type, 'isActive', active) ORDER BY slot_name), '[]')
     FROM pg_replication_slots WHERE NOT temporary) AS slots,
  current_setting('max_replication_slots')::int AS "maxSlots",
  current_setting('synchronous_standby_names') AS list,
  ARRAY(SELECT name FROM pg_settings WHERE pending_restart
    AND name ~ '^max_(connections|wal_senders|worker_processes|prepared_transactions|locks_per_transaction)$') AS rising,
  current_setting('max_wal_senders')::int < 10 AS "hasFewSenders",
  (SELECT format('line %s of "%s"', min(line_number), current_setting('hba_file'))
     FROM pg_hba_file_rules WHERE error IS NOT NULL AND type IS NULL HAVING count(*) > 0) AS "brokenLine"`;

export function querySuperuser<Row extends object>(dsn: string, pgdata: string, sql: string): Promise<Row> {
  const options = { application_name: "pg_replica setup", plainMajor: dataMajor(pgdata) ?? 0 };
  return withConnection(dsn, options, (client) => oneRow<Row>(client, sql));
}

/** @param host the server's address on the network @throws CliError */
export async function readServerFacts(
  config: Entry,
  pgdata: string,
  host: string,
): Promise<{ readonly dsn: string; readonly facts: ServerFacts }> {
  const [, , , port = "", socketDirectory = ""] = (readFileIfThere(join(pgdata, "postmaster.pid")) ?? "").split("\n");
  const given = config
    .at("postgresql.authentication.superuser")
    .children()
    .filter(({ exists }) => exists)
    .map(({ key, value }) => [key === "username" ? "user" : key, String(value)] as const);
  const login = formatConninfo(new Map([["dbname", "postgres"], ["port", port], ...given]));
  const problems: string[] = [];
  // Patroni uses one of these, and pg_hba.conf need not admit the others.
  for (const place of [socketDirectory, "localhost", host].filter(Boolean)) {
    const dsn = withParameters(login, { host: place });
    try {
      return { dsn, facts: await querySuperuser<ServerFacts>(dsn, pgdata, factsSql) };
    } catch (error) {
      problems.push(describeError(error));
    }
  }
  const message = `could not log in to the server as Patroni's superuser: ${[...new Set(problems)].join("; ")}`;
  throw new CliError("no-login", message, "Check postgresql.authentication.superuser in Patroni's file.");
}
