/** Short-lived sessions with a server. libpq makes the connection; node-postgres only encodes queries and decodes rows. */
import { Duplex } from "node:stream";
import pg from "pg";
import { databaseOf, expandHosts, withParameters } from "./conninfo.js";
import { connectWithLibpq } from "./libpq.js";
import { LoginError } from "./login-error.js";

export interface ConnectionOptions {
  /** A server recognizes our logins by this name and their role (extension/fence/own_logins.c). */
  readonly application_name?: string;
  /** The major version of a server that does not run the extension. Only a superuser can keep it from running users' code. */
  readonly plainMajor?: number;
  /** Limit for each statement, in milliseconds. Both the server and the client enforce it. */
  readonly query_timeout?: number;
  /** Limit for the whole login, whatever `connect_timeout` says. */
  readonly connectionTimeoutMillis?: number;
  /** "true" requests a physical replication connection. */
  readonly replication?: string;
  /** The client encoding, if it is not UTF8. Text is still decoded as UTF-8. */
  readonly encoding?: string;
}

const loginDeadlineMs = 60_000;

/**
 * The logins that a member needs to become or stay a standby. If the server has no free connection, they are repeated as
 * overflow logins, which take the place of a WAL sender (extension/fence/own_logins.c). Other logins, such as a backup's,
 * must leave those places to the standbys.
 */
const memberLogins: ReadonlySet<string | undefined> = new Set([
  "pg_replica check",
  "pg_replica clone",
  "pg_replica prepare",
  "pg_replica rewind",
]);
const overflowOption = "-c pg_replica_overflow=on";

/**
 * Overrides settings with which a database owner could run code as our role, take away its privileges or lock it out,
 * and limits meant for applications: a checkpoint can take long, and a standby rejects serializable transactions.
 * Also fixes how SQL is parsed and how values are printed. Any role may set all of these. pg_replica_libpq adds the
 * timeouts that only some versions have.
 */
const sessionSettings: Readonly<Record<string, string>> = {
  search_path: "pg_catalog",
  role: "none",
  local_preload_libraries: "",
  idle_in_transaction_session_timeout: "0",
  default_transaction_isolation: "read\\ committed",
  // Ends a lock wait even if this host can no longer send a cancel request.
  lock_timeout: "30s",
  default_transaction_read_only: "off",
  default_transaction_deferrable: "off",
  exit_on_error: "off",
  standard_conforming_strings: "on",
  array_nulls: "on",
  transform_null_equals: "off",
  quote_all_identifiers: "off",
  bytea_output: "hex",
  DateStyle: "ISO,MDY",
  IntervalStyle: "postgres",
  TimeZone: "UTC",
  extra_float_digits: "1",
  client_min_messages: "error",
  log_parameter_max_length_on_error: "0",
  jit: "off",
};

/** Formats settings for the startup packet, which overrides role and database settings. */
function settingOptions(settings: Readonly<Record<string, string>>): string {
  return Object.entries(settings)
    .map(([name, value]) => `-c ${name}=${value}`)
    .join(" ");
}

/** The server options with which a superuser skips login triggers and session libraries on a server without the extension. */
export function plainLoginOptions(major: number): string {
  const libraries = { session_preload_libraries: "", local_preload_libraries: "" };
  return settingOptions(major >= 17 ? { ...libraries, event_triggers: "off" } : libraries);
}

/**
 * Opens a session as a stream of protocol messages; see `connectWithLibpq`.
 * @throws ConninfoError, LoginError
 */
export async function openSession(dsn: string, options: ConnectionOptions, encoding = "UTF8"): Promise<Duplex> {
  // Validates the ports. libpq would quote an invalid one, which in a malformed URI is a part of the password.
  expandHosts(dsn);
  const { replication = "false", plainMajor } = options;
  const conninfo = withParameters(dsn, {
    application_name: options.application_name ?? "pg_replica",
    replication,
    // A WAL receiver looks up its password under the database name "replication".
    dbname: replication === "true" ? "replication" : databaseOf(dsn),
    client_encoding: encoding,
    // The caller has chosen the node, which may be a standby or a primary that does not accept writes yet.
    target_session_attrs: "any",
  });
  const settings = settingOptions({ ...sessionSettings, statement_timeout: String(options.query_timeout ?? 0) });
  const deadlineMs = options.connectionTimeoutMillis ?? loginDeadlineMs;
  const logIn = (more = "", target = conninfo) => connectWithLibpq(target, `${settings} ${more}`, deadlineMs);
  const mayOverflow = replication === "false" && memberLogins.has(options.application_name);
  return logIn(plainMajor === undefined ? "" : plainLoginOptions(plainMajor)).catch((error: unknown) => {
    if (!(error instanceof LoginError)) throw error;
    if (mayOverflow && error.reason === "too-many-connections") {
      const asWalSender = withParameters(conninfo, { replication: "database" });
      return logIn(overflowOption, asWalSender).catch(() => Promise.reject(error));
    }
    // insufficient_privilege: the role is not a superuser.
    if (plainMajor !== undefined && error.code === "42501") return logIn();
    // A library that is missing (class 58) or cannot be loaded (XX) ends every session. Only a superuser may override the setting.
    if (!/^(58|XX)/.test(error.code ?? "")) throw error;
    return logIn(settingOptions({ session_preload_libraries: "" })).catch(() => Promise.reject(error));
  });
}

/**
 * Calls `use` with a new connection and always closes it afterwards.
 * @throws ConninfoError, LoginError, or whatever `use` throws
 */
export async function withConnection<T>(
  dsn: string,
  options: ConnectionOptions,
  use: (client: pg.Client) => Promise<T>,
): Promise<T> {
  const session = await openSession(dsn, options, options.encoding);
  try {
    const client = new pg.Client({
      ...inertConfig,
      stream: () => asSocket(session),
      query_timeout: options.query_timeout,
    });
    // A broken connection fails the current query. Without a listener it would also crash the process.
    client.on("error", () => undefined);
    await client.connect();
    return await use(client);
  } finally {
    session.destroy();
  }
}

/** Keeps node-postgres from acting on libpq's environment variables. */
const inertConfig = { user: "unused", ssl: false, sslnegotiation: "postgres", client_encoding: "utf8" } as const;

/** Presents a session as the socket that node-postgres expects, and drops the startup packet that it writes first. */
function asSocket(session: Duplex): Duplex {
  let isStarted = false;
  const socket = new Duplex({
    read: () => undefined,
    write(chunk, _encoding, done) {
      if (isStarted) session.write(chunk);
      else session.on("data", (data) => socket.push(data));
      isStarted = true;
      done();
    },
  });
  session.on("error", (error) => socket.destroy(error));
  session.on("close", () => socket.destroy());
  socket.on("close", () => session.destroy());
  return Object.assign(socket, {
    setNoDelay: () => undefined,
    connect: () => process.nextTick(() => socket.emit("connect")),
  });
}

/** Returns the first row of the result. @throws Error if there is none */
export async function oneRow<T extends pg.QueryResultRow>(
  client: pg.Client,
  sql: string,
  values: unknown[] = [],
): Promise<T> {
  const row = (await client.query<T>(sql, values)).rows[0];
  if (row === undefined) throw new Error(`query returned no rows: ${sql}`);
  return row;
}
