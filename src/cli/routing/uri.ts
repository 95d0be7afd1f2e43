/** `pg_replica uri`: a connection string that lists every data node and selects the primary. */

import { bracketed } from "../../control/api/view.js";
import type { NodeView } from "../../control/view/node-view.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { type AgentClient, readView } from "../client/agent-client.js";
import { CliError, exitCodes } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { connectTimeoutSeconds, tcpTimeouts } from "./timeouts.js";

export interface UriOptions {
  readonly dbname: string;
  readonly user?: string | null;
  readonly driver?: "libpq" | "jdbc";
  /** In seconds; 0, the default, disables it. */
  readonly socketTimeout?: number;
  /** In seconds, for each host; 0 disables it. */
  readonly connectTimeout?: number;
  /** By default, what the cluster needs. */
  readonly sslmode?: string;
  /** A path on the client's machine. */
  readonly sslrootcert?: string;
}

/** The driver's own default. */
const jdbcConnectTimeoutSeconds = 10;

export async function runUri(agent: AgentClient, options: UriOptions, terminal: Terminal): Promise<void> {
  terminal.print(clientUri(await readView(agent), options));
  terminal.note(proxyAdvice(options));
  if (options.driver === "jdbc" && options.socketTimeout) {
    terminal.note("JDBC's socketTimeout also ends slow statements; set --socket-timeout above your slowest one");
  }
}

export function proxyAdvice({ driver, connectTimeout }: Pick<UriOptions, "driver" | "connectTimeout">): string {
  const seconds = Math.ceil(connectTimeout ?? (driver === "jdbc" ? jdbcConnectTimeoutSeconds : connectTimeoutSeconds));
  const wait = seconds === 0 ? "for minutes" : `${seconds} s`;
  return `a new connection waits ${wait} for a lost host; to fail over faster, use "pg_replica pgbouncer" or "pg_replica haproxy"`;
}

/** @throws CliError if the cluster has no data node */
export function clientUri(view: NodeView, options: UriOptions): string {
  const { dbname, user, driver, socketTimeout, connectTimeout } = options;
  const hosts = view.members
    .filter((member) => member.role !== "witness")
    .sort((a, b) => (a.name < b.name ? -1 : 1))
    .map(({ host, port }) => `${host.includes(":") ? bracketed(host) : encodeURIComponent(host)}:${port}`);
  if (hosts.length === 0) throw new CliError("no-members", "the cluster has no data node yet", "", exitCodes.failed);
  const location = `${hosts.join(",")}/${encodeURIComponent(dbname)}`;
  const tls = tlsParameters(view, options);
  if (driver === "jdbc") {
    return `jdbc:postgresql://${location}?${query({
      user: user || undefined,
      targetServerType: "primary",
      // The driver would otherwise keep taking the new primary for a standby for 10 s.
      hostRecheckSeconds: 0,
      connectTimeout,
      // A paused server accepts the connection but does not answer, and the driver would give up on it after 5 s.
      sslResponseTimeout: 1000 * Math.max(connectTimeout ?? 0, jdbcConnectTimeoutSeconds),
      socketTimeout,
      tcpKeepAlive: "true",
      ...tls,
    })}`;
  }
  const tcp = tcpTimeouts(view.leaseMs, socketTimeout);
  return `postgresql://${user ? `${encodeURIComponent(user)}@` : ""}${location}?${query({
    target_session_attrs: "read-write",
    connect_timeout: connectTimeout ?? connectTimeoutSeconds,
    keepalives_idle: tcp.idleSeconds,
    keepalives_interval: tcp.intervalSeconds,
    keepalives_count: tcp.count,
    tcp_user_timeout: tcp.userTimeoutMs,
    ...tls,
  })}`;
}

/**
 * If the nodes insist on TLS among themselves, every server offers it, and a client must not settle for less. Verification is
 * not the default, because only the operator knows where a client keeps the CA certificate.
 */
function tlsParameters({ members }: NodeView, { sslmode, sslrootcert }: UriOptions) {
  const usesTls = members.every(
    ({ role, dsn }) => role === "witness" || /^(require|verify-)/.test(parseConninfo(dsn).get("sslmode") ?? ""),
  );
  const needed = usesTls ? "require" : undefined;
  return { sslmode: sslmode ?? (sslrootcert ? "verify-full" : needed), sslrootcert: sslrootcert || undefined };
}

/** Drivers take only whole numbers. */
function query(parameters: Readonly<Record<string, string | number | undefined>>): string {
  return Object.entries(parameters)
    .flatMap(([name, value]) =>
      value === undefined ? [] : `${name}=${typeof value === "number" ? Math.ceil(value) : encodeURIComponent(value)}`,
    )
    .join("&");
}
