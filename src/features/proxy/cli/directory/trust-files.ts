/** Gives the cluster's CA to PgBouncer and to this host's applications. */

import type { X509Certificate } from "node:crypto";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { readFileIfThere, removeFileSync, replaceFileDurably } from "../../../../storage/durable-file.js";
import { coversLoopback, parseCertificates } from "../../../../transport/pki.js";
import type { ClusterTrust } from "../../state/trust.js";
import { poolerPaths, serverTlsLines } from "./files.js";
import { iniSetting } from "./ini.js";
import { isPoolerSelfSigned, selfSignedKeyPair } from "./self-signed.js";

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

/**
 * Writes the certificates that this host's applications trust, so that one URL verifies all three ports. The cluster's CA comes
 * first, because some drivers read only one. Trusting PgBouncer's key permits nothing new: whoever has it can rewrite this file.
 */
export function writePublicCa(directory: string, trust: ClusterTrust | undefined): void {
  if (trust === undefined || !existsSync(publicDirectory(directory))) return;
  const { cert, refusalKeyPair } = poolerPaths(directory);
  const own = [...certificatesIn(cert).filter(isPoolerSelfSigned), ...certificatesIn(refusalKeyPair)];
  const texts = [trust.ca, ...own.map(String)];
  update(publicCaFile(directory), texts.map((text) => `${text.trimEnd()}\n`).join(""), 0o644);
}

/**
 * Keeps a certificate for refused clients if the printed URL would not accept PgBouncer's, as after `proxy setup --cert`. None is
 * kept with the operator's own cluster CA, which may have issued PgBouncer's certificate too.
 * @throws CliError if openssl fails
 */
export function writeRefusalKeyPair(directory: string, trust: ClusterTrust | undefined): void {
  const { cert, refusalKeyPair } = poolerPaths(directory);
  const isAccepted = certificatesIn(cert).some((one) => isPoolerSelfSigned(one) && one.checkIP("127.0.0.1"));
  const isNeeded = !isAccepted && verificationOf(directory, trust)?.coversLoopback === true;
  if (isNeeded === existsSync(refusalKeyPair)) return;
  if (isNeeded) {
    const pair = selfSignedKeyPair(undefined, "pg_replica proxy without a primary");
    replaceFileDurably(refusalKeyPair, pair.key + pair.cert, 0o600);
  } else removeFileSync(refusalKeyPair);
}

function certificatesIn(file: string): X509Certificate[] {
  return parseCertificates(readFileIfThere(file) ?? "");
}

/** How an application on this host verifies the servers. */
export interface Verification {
  readonly caFile: string;
  /** True if the servers' certificates name 127.0.0.1. See `loopbackHosts`. */
  readonly coversLoopback: boolean;
}

export function verificationOf(directory: string, trust: ClusterTrust | undefined): Verification | null {
  return existsSync(publicCaFile(directory)) ? plannedVerification(directory, trust) : null;
}

/** What `verificationOf` returns once the directory has been written. */
export function plannedVerification(directory: string, trust: ClusterTrust | undefined): Verification | null {
  if (trust?.coversServers !== true) return null;
  return { caFile: publicCaFile(directory), coversLoopback: coversLoopback(trust.ca) };
}

/** Returns true if the file changed. */
function update(file: string, text: string, mode: number): boolean {
  if (readFileIfThere(file) === text) return false;
  replaceFileDurably(file, text, mode);
  return true;
}
