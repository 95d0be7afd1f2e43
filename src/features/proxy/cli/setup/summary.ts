/** What `proxy setup` prints when it has finished. */
import { dirname } from "node:path";
import { plainUrl } from "../../../../cli/routing/drivers.js";
import { pooledLimits } from "../../../../cli/routing/pooled-limits.js";
import { remoteProxyNotice } from "../../../../cli/routing/remote-proxies.js";
import { unverifiedWarning } from "../../../../cli/routing/tls.js";
import { bracketed } from "../../../../control/diagnosis/view.js";
import { isLoopback } from "../../../../transport/addresses.js";
import { loopbackHosts } from "../../../../transport/pki.js";
import { isLocalProxy, listenAddress, ownHosts, type ProxySettings } from "../directory/settings.js";
import type { Verification } from "../directory/trust-files.js";
import { vulnerabilityNotice } from "../processes/pgbouncer.js";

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
    ...vulnerabilityNotice(pgbouncerVersion, poolMode),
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
  const { containers } = settings;
  const url = `  ${applicationUrl(settings, verification)}`;
  const lines = [`Give this URL to the ${containers === undefined ? "applications" : "containers"} on this machine.`];
  if (verification === null) return [`Note that ${unverifiedWarning}.`, ...lines, url];
  if (containers !== undefined) lines.push(`Mount ${dirname(verification.caFile)} into them, at the same path.`);
  if (verifyingMode(host, verification) === "verify-ca")
    lines.push("For node-postgres and Prisma 7, append &uselibpqcompat=true.");
  // Prisma's own engine silently takes the verifying modes for "prefer".
  lines.push("For Prisma Migrate and Prisma 6, replace its parameters with sslmode=require&channel_binding=require.");
  return [...lines, url];
}

/** Null unless a token has named the database. It verifies the server if this host has a CA for that. */
export function applicationUrl(settings: ProxySettings, verification: Verification | null): string | null {
  const { login, primaryPort: port } = settings;
  if (login === undefined) return null;
  const host = ownHost(settings);
  const tls = verification && { sslmode: verifyingMode(host, verification), sslrootcert: verification.caFile };
  return plainUrl({ host, port }, { ...login, ...tls });
}

function verifyingMode(host: string, { coversLoopback }: Verification): string {
  return coversLoopback && loopbackHosts.includes(host) ? "verify-full" : "verify-ca";
}

/** Docker and Podman give the host the first address of each network. */
function ownHost(settings: ProxySettings): string {
  const gateway = settings.containers?.[0]?.replace(/(\d*)\/\d+$/, (_, last) => String(Number(last) + 1));
  if (gateway !== undefined) return settings.address ?? gateway;
  const hosts = ownHosts(settings);
  return hosts.find(isLoopback) ?? hosts[0] ?? settings.bind;
}
