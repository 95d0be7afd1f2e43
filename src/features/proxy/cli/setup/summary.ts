/** What `proxy setup` prints when it has finished. */
import { dirname } from "node:path";
import { plainUrl } from "../../../../cli/routing/drivers.js";
import { pooledLimits } from "../../../../cli/routing/pooled-limits.js";
import { remoteProxyNotice } from "../../../../cli/routing/remote-proxies.js";
import { bracketed } from "../../../../control/diagnosis/view.js";
import { isLoopback } from "../../../../transport/addresses.js";
import { loopbackHosts } from "../../../../transport/pki.js";
import { isLocalProxy, listenAddress, ownHosts, type ProxySettings } from "../directory/settings.js";
import type { Verification } from "../directory/trust-files.js";

export function describeAddresses(settings: ProxySettings, keyId: string, pgbouncerVersion: string | null): string {
  const { containers, primaryPort, readPort, pooledPort, poolMode } = settings;
  const isSession = poolMode === "session";
  const bind = listenAddress(settings);
  const only = containers === undefined ? "" : ` for this machine and its containers in ${containers.join(", ")}`;
  return [
    `They listen on ${bind === "*" ? "all addresses" : bind}${only}, and use proxy key ${keyId}.`,
    `  primary  port ${primaryPort}  any application`,
    `  pooled   port ${pooledPort}  ${isSession ? "session pooling" : "transaction pooling, without errors in a switchover"}`,
    `  read     port ${readPort}  standbys that keep up, or else the primary`,
    ...(isSession ? [] : pooledLimits(pgbouncerVersion, `port ${primaryPort}`)),
    `The rules of "pg_replica config allow" must cover this machine${isLocalProxy(settings) ? "" : " as well as the clients"}.`,
  ].join("\n");
}

export function describeConnecting(settings: ProxySettings, verification: Verification | null = null): string {
  return [
    "",
    ...(isLocalProxy(settings) ? [] : [...remoteProxyNotice, ""]),
    ...describeUrl(settings, verification),
  ].join("\n");
}

function describeUrl(settings: ProxySettings, verification: Verification | null): string[] {
  const { login, hasToken, primaryPort: port } = settings;
  const host = ownHost(settings);
  if (login === undefined) {
    const proxy = hasToken || isLocalProxy(settings) ? ` --proxy ${bracketed(host)}:${port}` : "";
    return [`For a connection string, run "pg_replica uri --address primary${proxy}" on a node.`];
  }
  const sslmode = login.sslmode === undefined ? "" : " For node-postgres and Prisma 7, change sslmode to no-verify.";
  const clients = settings.containers === undefined ? "applications" : "containers";
  const lines = [`Give this URL to the ${clients} on this machine.${sslmode}`, `  ${applicationUrl(settings)}`];
  if (verification === null) return lines;
  const mount = settings.containers === undefined ? "" : ` Mount ${dirname(verification.caFile)} into the containers.`;
  return [
    ...lines,
    `If their driver takes a CA file in a URL, prefer this one, which verifies the server. It is not for the pooled port.${mount}`,
    `  ${verifiedUrl(settings, verification)}`,
  ];
}

/** Like `applicationUrl`, but also null if this host has no CA for the servers. */
export function verifiedUrl(settings: ProxySettings, verification: Verification | null): string | null {
  const { login, primaryPort: port } = settings;
  if (login === undefined || verification === null) return null;
  const host = ownHost(settings);
  const sslmode = verification.coversLoopback && loopbackHosts.includes(host) ? "verify-full" : "verify-ca";
  return plainUrl({ host, port }, { ...login, sslmode, sslrootcert: verification.caFile });
}

/** Null unless a token has named the database. */
export function applicationUrl(settings: ProxySettings): string | null {
  const { login, primaryPort: port } = settings;
  return login === undefined ? null : plainUrl({ host: ownHost(settings), port }, login);
}

/** Docker and Podman give the host the first address of each network. */
function ownHost(settings: ProxySettings): string {
  const gateway = settings.containers?.[0]?.replace(/(\d*)\/\d+$/, (_, last) => String(Number(last) + 1));
  if (gateway !== undefined) return settings.address ?? gateway;
  const hosts = ownHosts(settings);
  return hosts.find(isLoopback) ?? hosts[0] ?? settings.bind;
}
