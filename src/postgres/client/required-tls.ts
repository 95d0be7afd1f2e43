/** Makes a connection string insist on TLS, where libpq would otherwise fall back to clear text. */
import { isLoopback } from "../../control/values/loopback.js";
import { expandHosts, parseConninfo, withParameters } from "./conninfo.js";

export function isLocalHost(host: string): boolean {
  return isLoopback(host) || host.startsWith("/");
}

export function hostsOf(dsn: string): string[] {
  return expandHosts(dsn)
    .map(parseConninfo)
    .flatMap((server) => server.get("hostaddr") || server.get("host") || []);
}

/** Adds sslmode=require, unless the string has a mode that is not left to chance, or names a service that may have one. */
export function withRequiredTls(dsn: string): string {
  const parameters = parseConninfo(dsn);
  const mode = parameters.get("sslmode");
  const isOpen = mode === undefined ? !parameters.has("service") : mode === "allow" || mode === "prefer";
  return isOpen ? withParameters(dsn, { sslmode: "require" }) : dsn;
}

/**
 * True if the environment may make libpq verify the server, which sslmode=require would undo. A weaker PGSSLMODE does not count,
 * because the processes that will use the string may have another environment.
 */
export function mayVerifyByEnvironment(dsn: string): boolean {
  const { PGSERVICE, PGSSLMODE = "" } = process.env;
  return !parseConninfo(dsn).get("sslmode") && (PGSERVICE !== undefined || PGSSLMODE.startsWith("verify"));
}

/** `withRequiredTls`, unless all hosts are on this machine or the environment may ask for more. */
export function withRemoteTls(dsn: string): string {
  return hostsOf(dsn).every(isLocalHost) || mayVerifyByEnvironment(dsn) ? dsn : withRequiredTls(dsn);
}

/** True if the server must prove that it knows the password, which only SCRAM over TLS can do. */
export function requiresChannelBinding(dsn: string): boolean {
  return parseConninfo(dsn).get("channel_binding") === "require";
}

/** With sslmode=require, libpq verifies the server if the file in sslrootcert exists, which is ~/.postgresql/root.crt by default. */
export const noRootCertificate = "/nonexistent";

/** True if a connection has failed because its server offers no TLS. */
export function lacksTls(failure: string): boolean {
  return failure.includes("server does not support SSL");
}
