/** Writes a connection URI in the form that each driver's parser accepts. */

import { bracketed } from "../../control/diagnosis/view.js";
import { CliError } from "../errors.js";
import { connectTimeoutSeconds, jdbcConnectTimeoutSeconds, tcpTimeouts } from "./timeouts.js";
import type { DriverName, UriOptions } from "./uri-options.js";

export interface Endpoint {
  readonly host: string;
  readonly port: number;
}

export interface Connection extends Omit<UriOptions, "proxy" | "sslmode" | "sslrootcert"> {
  /** At least one. */
  readonly endpoints: readonly Endpoint[];
  readonly tls: { readonly sslmode: string | undefined; readonly sslrootcert: string | undefined };
  readonly leaseMs: number;
}

/** The parts of a URL that do not depend on the proxy. */
export interface Login {
  readonly user?: string | undefined;
  readonly dbname: string;
  readonly sslmode?: string | undefined;
  readonly sslrootcert?: string | undefined;
}

/** Tells the user what the URI cannot do, and what to do about it. */
export type Warn = (text: string) => void;

/** Each throws a CliError if its driver cannot do what an option asks for. */
export const uriFormats: Readonly<Record<DriverName, (connection: Connection, warn: Warn) => string>> = {
  libpq,
  jdbc,
  sqlalchemy,
  django,
  asyncpg,
  rails,
  "node-postgres": nodePostgres,
  "postgres.js": postgresJs,
};

/** The URL of one proxy, as a hosted service would print it. */
export function plainUrl(endpoint: Endpoint, { user, dbname, sslmode, sslrootcert }: Login): string {
  return standardUri({ endpoints: [endpoint], user: user ?? null, dbname }, { sslmode, sslrootcert });
}

function libpq(connection: Connection): string {
  return standardUri(connection, libpqParameters(connection));
}

function jdbc(connection: Connection, warn: Warn): string {
  const { endpoints, dbname, user, connectTimeout, socketTimeout, address, tls } = connection;
  if (socketTimeout)
    warn("JDBC's socketTimeout also ends slow statements; set --socket-timeout above your slowest one");
  const answerSeconds = address === undefined ? jdbcConnectTimeoutSeconds : connectTimeoutSeconds;
  return `jdbc:postgresql://${hostList(endpoints)}/${encodeURIComponent(dbname)}${query({
    user: user || undefined,
    // The driver would otherwise keep taking the new primary for a standby for 10 s.
    ...(checksRole(connection) && { targetServerType: "primary", hostRecheckSeconds: 0 }),
    connectTimeout,
    // A paused server, or a proxy that waits for a primary, accepts the connection but does not answer. The driver would give
    // up on it after 5 s.
    sslResponseTimeout: 1000 * Math.max(connectTimeout ?? 0, answerSeconds),
    socketTimeout,
    tcpKeepAlive: isPlain(connection) ? undefined : "true",
    ...tls,
  })}`;
}

/** SQLAlchemy 1.4 and 2.0 do not decode the path, so a database name that needs escapes goes in the query. */
function sqlalchemy(connection: Connection): string {
  const { dbname } = connection;
  const parameters = libpqParameters(connection);
  if (!needsEscapes(dbname)) return pythonUri(connection, parameters);
  return pythonUri({ ...connection, dbname: "" }, { dbname, ...parameters });
}

/** For dj-database-url, which passes the query to libpq. */
function django(connection: Connection): string {
  return pythonUri(connection, libpqParameters(connection));
}

/** asyncpg sends a parameter that it does not know to the server, which rejects it. Before 0.28, target_session_attrs is one. */
function asyncpg(connection: Connection, warn: Warn): string {
  if (connection.connectTimeout !== undefined) throw unsupported(connection, "--connect-timeout", "timeout");
  if (connection.socketTimeout) throw unsupported(connection, "--socket-timeout", "command_timeout");
  if (connection.address === undefined) {
    warn(
      'this URI can lead asyncpg to a standby; use --address primary, or pass target_session_attrs="read-write" to asyncpg 0.28 or later',
    );
  }
  const endpoints = connection.endpoints.map(({ host, port }) => ({ host: bracketed(host), port }));
  return pythonUri({ ...connection, endpoints }, connection.tls);
}

/** Ruby rejects a list of hosts after "//". Rails 6.1 takes the hosts from the query only if the URI has no "//". */
function rails(connection: Connection): string {
  if (isPlain(connection)) return libpq(connection);
  const { endpoints, dbname, user } = connection;
  const parameters = { ...hostParameters(endpoints), username: user || undefined, ...libpqParameters(connection) };
  return `postgresql:${encodeURIComponent(dbname)}${query(parameters)}`;
}

function nodePostgres(connection: Connection, warn: Warn): string {
  const { endpoints, dbname, address, connectTimeout, socketTimeout } = connection;
  const remedy = `"pg_replica proxy setup" on the application's host, and use --address ${address ?? "primary"} --proxy 127.0.0.1`;
  if (address === undefined) {
    throw new CliError(
      "bad-usage",
      "node-postgres takes one host, so it needs a proxy to find the primary",
      `Run ${remedy}.`,
    );
  }
  if (connectTimeout) throw unsupported(connection, "--connect-timeout", "connectionTimeoutMillis");
  if (socketTimeout) throw unsupported(connection, "--socket-timeout", "query_timeout");
  // The driver reads the path with decodeURI, which leaves the escapes of reserved characters as they are.
  if (/[?#]/.test(dbname)) {
    const hint = "Use --dbname '', and set PGDATABASE for the application.";
    throw new CliError("bad-usage", 'node-postgres cannot read a database name with "?" or "#" from a URI', hint);
  }
  const first = endpoints.slice(0, 1);
  if (endpoints.length > 1) {
    warn(
      `node-postgres takes one host, so this URI fails while ${hostList(first)} is down; to avoid that, run ${remedy}`,
    );
  }
  return standardUri({ ...connection, endpoints: first }, nodePostgresTls(connection.tls), encodeURI(dbname));
}

/** node-postgres 8 treats libpq's modes as verify-full, unless it is new enough to know uselibpqcompat. */
function nodePostgresTls(tls: Connection["tls"]): Parameters {
  const { sslmode, sslrootcert } = tls;
  if (sslmode === "allow" || sslmode === "prefer") {
    throw new CliError("bad-usage", `node-postgres has no TLS mode "${sslmode}"`, "Use --sslmode require or disable.");
  }
  if (sslmode !== "require" && sslmode !== "verify-ca") return tls;
  if (sslrootcert !== undefined) return { uselibpqcompat: "true", ...tls };
  if (sslmode === "require") return { sslmode: "no-verify" };
  throw new CliError("bad-usage", "node-postgres needs a CA certificate for verify-ca", "Add --sslrootcert.");
}

/** Like asyncpg, Postgres.js sends a parameter that it does not know to the server. */
function postgresJs(connection: Connection, warn: Warn): string {
  const { endpoints, dbname, socketTimeout, tls } = connection;
  if (socketTimeout) throw unsupported(connection, "--socket-timeout", "query_timeout");
  const needsVersion4 = (what: string, option: string) =>
    warn(`Postgres.js 3 cannot read ${what} from a URI; upgrade it, or use its option "${option}" instead`);
  if (tls.sslrootcert !== undefined)
    warn("Postgres.js 3 cannot read sslrootcert from a URI; upgrade it, or move that path to NODE_EXTRA_CA_CERTS");
  if (needsEscapes(dbname)) needsVersion4("this database name", "database");
  if (endpoints.some(({ host }) => host.includes(":"))) needsVersion4("an IPv6 address", "host");
  return standardUri(connection, {
    // With "read-write", version 3 accepts a standby.
    target_session_attrs: checksRole(connection) ? "primary" : undefined,
    connect_timeout: connectTimeoutOf(connection),
    ...tls,
  });
}

/**
 * The URI of one proxy has no parameters but those for TLS and those that an option asks for. The others serve to leave one host
 * for the next, and drivers that do not use libpq reject them or send them to the server.
 */
function isPlain({ address, endpoints }: Connection): boolean {
  return address !== undefined && endpoints.length === 1;
}

function connectTimeoutOf(connection: Connection): number | undefined {
  return connection.connectTimeout ?? (isPlain(connection) ? undefined : connectTimeoutSeconds);
}

/**
 * On the primary address, the check takes a client past a proxy that is cut off together with a fenced server. On the pooled
 * address, it would wait for a server connection, and so turn a busy or paused pool into a failed login.
 */
function checksRole(connection: Connection): boolean {
  return connection.address === undefined || (connection.address === "primary" && !isPlain(connection));
}

function libpqParameters(connection: Connection): Parameters {
  const { leaseMs, socketTimeout } = connection;
  const tcp = isPlain(connection) && !socketTimeout ? undefined : tcpTimeouts(leaseMs, socketTimeout);
  return {
    target_session_attrs: checksRole(connection) ? "read-write" : undefined,
    connect_timeout: connectTimeoutOf(connection),
    keepalives_idle: tcp?.idleSeconds,
    keepalives_interval: tcp?.intervalSeconds,
    keepalives_count: tcp?.count,
    tcp_user_timeout: tcp?.userTimeoutMs,
    ...connection.tls,
  };
}

function unsupported({ driver }: Connection, flag: string, option: string): CliError {
  const hint = `Leave it out, and set the driver's option "${option}" in the application.`;
  return new CliError("bad-usage", `a URI for ${driver} cannot express ${flag}`, hint);
}

type Parameters = Readonly<Record<string, string | number | readonly string[] | undefined>>;

function standardUri(
  { user, endpoints, dbname }: Pick<Connection, "user" | "endpoints" | "dbname">,
  parameters: Parameters,
  path = encodeURIComponent(dbname),
): string {
  return `postgresql://${user ? `${encodeURIComponent(user)}@` : ""}${hostList(endpoints)}/${path}${query(parameters)}`;
}

/** Python's URL parsers expect one host and port after "//", so several go in the query. */
function pythonUri(connection: Connection, parameters: Parameters): string {
  if (connection.endpoints.length === 1) return standardUri(connection, parameters);
  return standardUri({ ...connection, endpoints: [] }, { ...hostParameters(connection.endpoints), ...parameters });
}

function hostList(endpoints: readonly Endpoint[]): string {
  return endpoints
    .map(({ host, port }) => `${host.includes(":") ? bracketed(host) : encodeURIComponent(host)}:${port}`)
    .join(",");
}

function hostParameters(endpoints: readonly Endpoint[]): Parameters {
  return { host: endpoints.map(({ host }) => host), port: endpoints.map(({ port }) => String(port)) };
}

function needsEscapes(text: string): boolean {
  return encodeURIComponent(text) !== text;
}

/**
 * Escapes the value of a URI's parameter. Slashes and colons stay, because systemd's units and Python's INI files give "%" a meaning
 * of their own. SQLAlchemy would take an "@" for the end of a password.
 */
export function escapeParameter(value: string): string {
  return encodeURIComponent(value).replaceAll("%2F", "/").replaceAll("%3A", ":");
}

/** Drivers take only whole numbers. */
function query(parameters: Parameters): string {
  const pairs = Object.entries(parameters).flatMap(([name, value]) => {
    if (value === undefined) return [];
    return `${name}=${typeof value === "number" ? Math.ceil(value) : [value].flat().map(escapeParameter).join(",")}`;
  });
  return pairs.length === 0 ? "" : `?${pairs.join("&")}`;
}
