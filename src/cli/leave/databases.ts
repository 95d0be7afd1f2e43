/** The last step of `leave`, on the running server. It already serves its clients, so a failure here is only a warning. */
import type pg from "pg";
import { withConnection } from "../../postgres/client/connection.js";
import { withParameters } from "../../postgres/client/conninfo.js";
import { parseList, readStartSettings } from "../../postgres/config/start-settings.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { parkingPlace } from "../../postgres/replication/marker.js";
import { waitUntil } from "../client/wait-until.js";
import { describeError } from "../errors.js";
import { leavingFeatures } from "../features.js";
import { socketDsn } from "../node/adopt-role.js";
import type { Terminal } from "../output/terminal.js";
import type { Departure, PlainServer } from "./departure.js";

const streamingTimeoutMs = 15_000;

export async function cleanDatabases(server: PlainServer, departure: Departure, terminal: Terminal): Promise<void> {
  const options = { application_name: "pg_replica leave", plainMajor: dataMajor(server.pgdata) ?? 0 };
  const { values } = await readStartSettings(server);
  const [socketDirectory = ""] = parseList(values.get("unix_socket_directories") ?? "");
  const local = socketDsn(departure.login, { socketDirectory, port: values.get("port") ?? "5432" });
  const dsn = await withConnection(local, options, async () => local).catch(() => departure.login);
  const connect = <T>(use: (client: pg.Client) => Promise<T>, dbname?: string) =>
    withConnection(dbname === undefined ? dsn : withParameters(dsn, { dbname }), options, async (client) => {
      await client.query("SET synchronous_commit = local");
      return use(client);
    });
  const warn = (what: string, hint: string) => (error: unknown) =>
    terminal.note(`warning: could not ${what}: ${describeError(error)}. ${hint}`);

  if (departure.role === "standby") {
    const streams = (client: pg.Client) => client.query("SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'");
    const timeoutMs = values.get("primary_conninfo") ? streamingTimeoutMs : 0;
    const wait = await waitUntil(timeoutMs, 200, async () => (await connect(streams)).rowCount === 1);
    if (wait.kind === "timed-out")
      warn(
        "see the standby stream",
        "Check its log and primary_conninfo.",
      )(wait.why || "it has no connection to a primary");
    return;
  }
  const hint = "Drop it there yourself, with any objects that depend on it, or a dump will need the extension.";
  await connect(async (client) => {
    const { rows } = await client.query<{ name: string }>("SELECT datname AS name FROM pg_database WHERE datallowconn");
    for (const { name } of rows) {
      await connect(dropExtension, name).catch(warn(`drop the extension in database "${name}"`, hint));
    }
    await client.query(`DELETE FROM ${parkingPlace}`);
    for (const feature of await leavingFeatures())
      await feature.clean?.(client).catch(warn("drop all of pg_replica's roles", "Drop the rest yourself."));
  }).catch(warn("drop the extension in any database", hint));
}

/** Without CASCADE, so that no view or function of a user goes with it. */
async function dropExtension(client: pg.Client): Promise<void> {
  if ((await client.query("SELECT FROM pg_extension WHERE extname = 'pg_replica'")).rowCount === 0) return;
  // If the extension has to stay, its marker must not, because it would keep the database from being adopted again.
  await client.query("COMMENT ON FUNCTION pg_replica._mark(text) IS NULL");
  await client.query("DROP EXTENSION pg_replica");
}
