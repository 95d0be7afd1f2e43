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

/** The same, unless all hosts are on this machine. */
export function withRemoteTls(dsn: string): string {
  return hostsOf(dsn).every(isLocalHost) ? dsn : withRequiredTls(dsn);
}

/** True if a connection has failed because its server offers no TLS. */
export function lacksTls(failure: string): boolean {
  return failure.includes("server does not support SSL");
}
