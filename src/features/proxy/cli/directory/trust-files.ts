/** Gives the cluster's CA to PgBouncer and to this host's applications. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { readFileIfThere, replaceFileDurably } from "../../../../storage/durable-file.js";
import { isOwnAuthority, parseCertificates } from "../../../../transport/pki.js";
import type { ClusterTrust } from "../../state/trust.js";
import { iniSetting, poolerPaths, serverTlsLines } from "./files.js";

/** Applications cannot enter the proxy's own directory, so `proxy setup` creates this one beside it. */
export function publicDirectory(directory: string): string {
  return `${directory}.public`;
}

export function publicCaFile(directory: string): string {
  return join(publicDirectory(directory), "ca.crt");
}

/**
 * Makes PgBouncer verify the servers with the cluster's CA, if that has issued their certificates and --server-ca names no other.
 * It does not check their names, so that it can go on connecting by IP address while DNS is down.
 * @returns true if PgBouncer must reload
 */
export function writePoolerTrust(directory: string, trust: ClusterTrust | undefined): boolean {
  const { config, version, clusterCa } = poolerPaths(directory);
  const before = readFileIfThere(version) ?? "";
  const hasServerCa = iniSetting(readFileIfThere(config) ?? "", "server_tls_ca_file") !== undefined;
  const verifies = trust?.coversServers === true && !hasServerCa;
  const hasNewCa = verifies && update(clusterCa, trust.ca, 0o600);
  const settings = verifies ? `server_tls_sslmode = verify-ca\nserver_tls_ca_file = ${clusterCa}\n` : "";
  return update(version, before.replace(serverTlsLines, "") + settings, 0o600) || hasNewCa;
}

/** @param temporary see `RefusalCertificate`. It comes last, because some drivers read only the first certificate. */
export function writePublicCa(directory: string, trust: ClusterTrust | undefined, temporary?: string): void {
  if (trust === undefined || !existsSync(publicDirectory(directory))) return;
  update(publicCaFile(directory), temporary === undefined ? trust.ca : `${trust.ca.trimEnd()}\n${temporary}`, 0o644);
}

/** How an application on this host verifies the servers. */
export interface Verification {
  readonly caFile: string;
  /** True if the servers' certificates name 127.0.0.1. See `loopbackHosts`. */
  readonly coversLoopback: boolean;
}

export function verificationOf(directory: string, trust: ClusterTrust | undefined): Verification | null {
  const caFile = publicCaFile(directory);
  if (trust?.coversServers !== true || !existsSync(caFile)) return null;
  return { caFile, coversLoopback: parseCertificates(trust.ca).every(isOwnAuthority) };
}

/** Returns true if the file changed. */
function update(file: string, text: string, mode: number): boolean {
  if (readFileIfThere(file) === text) return false;
  replaceFileDurably(file, text, mode);
  return true;
}
