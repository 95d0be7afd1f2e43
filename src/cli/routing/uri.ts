/** `pg_replica uri`: chooses the hosts and the TLS mode of a connection URI, for the nodes or for one of the proxies' addresses. */

import { isIPv6 } from "node:net";
import { bracketed } from "../../control/diagnosis/view.js";
import type { NodeView, ProxyView } from "../../control/view/node-view.js";
import { readText } from "../../storage/limited-read.js";
import { isLoopback } from "../../transport/addresses.js";
import { coversLoopback } from "../../transport/pki.js";
import { type AgentClient, readView } from "../client/agent-client.js";
import { CliError, exitCodes } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { type Endpoint, uriFormats, type Warn } from "./drivers.js";
import { pooledLimits } from "./pooled-limits.js";
import { remoteProxyNotice } from "./remote-proxies.js";
import { connectTimeoutSeconds, jdbcConnectTimeoutSeconds } from "./timeouts.js";
import { nodeVerification, type Route, tlsParameters } from "./tls.js";
import type { AddressName, UriOptions } from "./uri-options.js";

const defaultPorts = { primary: 5000, read: 5001, pooled: 6432 } as const;

export async function runUri(agent: AgentClient, options: UriOptions, terminal: Terminal): Promise<void> {
  const notes: string[] = [];
  const view = await readView(agent);
  // Only a node has the file. Elsewhere, the URI does not count on the loopback names.
  const ca = await readText(nodeVerification(view)?.sslrootcert ?? "").catch(() => "");
  terminal.print(clientUri(view, { ...options, coversLoopback: coversLoopback(ca) }, (text) => notes.push(text)));
  for (const note of notes) terminal.note(note);
}

/** @throws CliError if nothing serves the address, or if the driver cannot do what an option asks for */
export function clientUri(view: NodeView, options: UriOptions, warn: Warn = () => {}): string {
  const { address, proxy, driver = "libpq" } = options;
  if (address === undefined && proxy !== undefined) {
    throw new CliError("bad-usage", "--proxy needs --address", "Add --address primary, pooled or read.");
  }
  const route =
    address === undefined
      ? { endpoints: nodeEndpoints(view, options), isLocal: false }
      : proxyRoute(view, address, proxy, warn);
  // asyncpg has no timeout in its URI, and gets a warning of its own.
  if (address === undefined && driver !== "asyncpg") warn(proxyAdvice(options));
  const tls = tlsParameters(view, options, route, warn);
  return uriFormats[driver]({ ...options, endpoints: route.endpoints, tls, leaseMs: view.leaseMs }, warn);
}

export function proxyAdvice({ driver, connectTimeout }: Pick<UriOptions, "driver" | "connectTimeout">): string {
  const seconds = Math.ceil(connectTimeout ?? (driver === "jdbc" ? jdbcConnectTimeoutSeconds : connectTimeoutSeconds));
  const wait = seconds === 0 ? "for minutes" : `${seconds} s`;
  return `a new connection waits ${wait} for a lost host; to fail over faster, run "pg_replica proxy setup" on the application's host`;
}

function nodeEndpoints({ members, primary }: NodeView, { driver }: UriOptions): Endpoint[] {
  const nodes = members.filter(({ role }) => role !== "witness").sort((a, b) => (a.name < b.name ? -1 : 1));
  if (nodes.length === 0) throw new CliError("no-members", "the cluster has no data node yet", "", exitCodes.failed);
  // By default, asyncpg takes the first server that answers.
  if (driver === "asyncpg") nodes.sort((a, b) => Number(b.name === primary) - Number(a.name === primary));
  return nodes;
}

function proxyRoute(view: NodeView, address: AddressName, named: UriOptions["proxy"], warn: Warn): Route {
  const known = (view.proxies ?? []).flatMap((proxy) => {
    const port = proxy[`${address}Port`];
    return port === undefined ? [] : { ...proxy, port };
  });
  const portOn = (host: string) => known.find((proxy) => proxy.host === host)?.port ?? defaultPorts[address];
  const endpoints = named?.map((text) => parseProxy(text, portOn)) ?? chooseProxies(known, address, warn);
  const isLocal = endpoints.every(
    (endpoint) => isLoopback(endpoint.host) || known.some((proxy) => proxy.isLocal && isSameEndpoint(proxy, endpoint)),
  );
  if (!isLocal) {
    for (const line of remoteProxyNotice) warn(line);
    const local = known.find((proxy) => proxy.isLocal);
    if (local !== undefined) warn(`For the URI of such a proxy, add --proxy ${bracketed(local.host)}:${local.port}.`);
  }
  if (address === "pooled") {
    const listed = known.filter((proxy) => endpoints.some((endpoint) => isSameEndpoint(proxy, endpoint)));
    for (const line of limitsOf(listed)) warn(line);
  }
  return { endpoints, isLocal };
}

function chooseProxies(known: readonly (ProxyView & Endpoint)[], address: AddressName, warn: Warn): Endpoint[] {
  if (known.length === 0) {
    const hint = 'Run "pg_replica proxy setup" on the application\'s host, or name your proxies with --proxy.';
    throw new CliError(
      "no-proxy",
      `this node knows of no proxy that serves the ${address} address`,
      hint,
      exitCodes.failed,
    );
  }
  const shared = known.filter(({ isLocal }) => !isLocal);
  // A proxy that is down may come back, but no client should have to wait for it.
  const chosen = (shared.length === 0 ? known : shared).toSorted(
    (a, b) => Number(b.isConnected) - Number(a.isConnected),
  );
  for (const { name, isConnected } of chosen) {
    if (!isConnected) warn(`proxy "${name}" is not connected; check it with "pg_replica doctor"`);
  }
  const distinct = chosen.filter((proxy) => chosen.find((other) => isSameEndpoint(proxy, other)) === proxy);
  if (shared.length > 0) return distinct;
  // An application can reach only the proxy on its own host.
  warn("the proxies listen on a loopback address, so this URI works only on their hosts");
  for (const { name, host, port } of distinct.slice(1))
    warn(`for proxy "${name}", add --proxy ${bracketed(host)}:${port}`);
  return distinct.slice(0, 1);
}

function isSameEndpoint(a: Endpoint, b: Endpoint): boolean {
  return a.host === b.host && a.port === b.port;
}

function parseProxy(text: string, portOn: (host: string) => number): Endpoint {
  const [, ipv6 = text, name, digits] = /^(?:\[(.+)\]|([\w.-]+))(?::(\d+))?$/.exec(text) ?? [];
  const host = name ?? ipv6;
  const port = digits === undefined ? portOn(host) : Number(digits);
  if ((name !== undefined || isIPv6(host)) && port >= 1 && port <= 65_535) return { host, port };
  throw new CliError("bad-usage", `invalid --proxy ${JSON.stringify(text)}`, "Use HOST, HOST:PORT or [IPV6]:PORT.");
}

/** A client can reach any of the poolers, so the oldest one sets the limits. */
function limitsOf(poolers: readonly ProxyView[]): readonly string[] {
  if (poolers.length > 0 && poolers.every(({ poolMode }) => poolMode === "session")) return [];
  const versions = poolers.map(({ pgbouncerVersion }) => pgbouncerVersion ?? "");
  const [oldest] = versions.sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  return pooledLimits(oldest || null, "pg_replica uri --address primary");
}
