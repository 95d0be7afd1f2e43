/** Parses the Raft addresses given to --host, --from and --peers. */
import { isIP } from "node:net";
import { CliError } from "../errors.js";

export interface Address {
  readonly host: string;
  readonly port: number;
}

export const defaultRaftPort = 7400;

/** Parses HOST[:PORT]. Returns the cause, as a clause, if the text is invalid. A null `defaultPort` requires a port. */
export function parseAddress(given: string, defaultPort: number | null): Address | string {
  const text = given.trim();
  if (text.includes("://")) return "expected a host and its Raft port, not a URL";
  // In fd00::2:7400, the last group could be a port or part of the address.
  if (/^[^[]*:.*:/.test(text)) return "an IPv6 address must be in brackets, as in [fd00::2]:7400";
  const [, bracketed, bare = "", portText] = /^(?:\[([^\]]*)\]|([^:]*))(?::(.*))?$/s.exec(text) ?? [];
  const host = bracketed ?? bare;
  if (host === "") return "the host is missing";
  if (isIP(host) === 0 && /[\s:[\]=,;@"'/\\]/.test(host)) return `"${host}" is not a host name or IP address`;
  if (portText === undefined) return defaultPort === null ? "the port is missing" : { host, port: defaultPort };
  const port = /^\d+$/.test(portText) ? Number(portText) : 0;
  return port >= 1 && port <= 65535 ? { host, port } : "the port must be a number from 1 to 65535";
}

/** @throws CliError */
export function splitHostPort(text: string, option: string): Address {
  const address = parseAddress(text, defaultRaftPort);
  if (typeof address !== "string") return address;
  const hint = `Use HOST or HOST:PORT, where PORT is the node's pg_replica.raft_port (default: ${defaultRaftPort}).`;
  throw new CliError("bad-address", `invalid address in ${option}: ${address}`, hint);
}
