/** Makes a connection string insist on TLS, where libpq would otherwise fall back to clear text. */
import { isLoopback } from "../../transport/addresses.js";
import { expandHosts, parseConninfo, withParameters } from "./conninfo.js";

export function isLocalHost(host: string): boolean {
  return isLoopback(host) || host.startsWith("/");
}

export function hostsOf(dsn: string): string[] {
  return expandHosts(dsn)
    .map(parseConninfo)
    .flatMap((server) => server.get("hostaddr") || server.get("host") || []);
}

/**
 * Adds sslmode=require, unless the string has a mode that is not left to chance, or a stricter one may be set outside it.
 * Any other PGSSLMODE does not count, because the processes that will use the string have another environment.
 */
export function withRequiredTls(dsn: string): string {
  const parameters = parseConninfo(dsn);
  const mode = parameters.get("sslmode");
  const { PGSERVICE, PGSSLMODE } = process.env;
  const mayVerify = parameters.has("service") || PGSERVICE !== undefined || PGSSLMODE?.startsWith("verify");
  const isOpen = mode === undefined ? !mayVerify : mode === "allow" || mode === "prefer";
  return isOpen ? withParameters(dsn, { sslmode: "require" }) : dsn;
}

/** The same, unless all hosts are on this machine. */
export function withRemoteTls(dsn: string): string {
  return hostsOf(dsn).every(isLocalHost) ? dsn : withRequiredTls(dsn);
}

/** True if a connection has failed because its server offers no TLS. */
export function lacksTls(failure: string): boolean {
  return failure.includes("server does not support SSL");
}
