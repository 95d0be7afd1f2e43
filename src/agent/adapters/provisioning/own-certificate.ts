/**
 * Follows a certificate that the operator issues. `setup` copies it, because every node must have its files at the same paths,
 * so a renewal of the original has to be copied too.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync, renameSync } from "node:fs";
import * as v from "valibot";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { describeError } from "../../../control/errors.js";
import { type Finding, warning } from "../../../control/values/findings.js";
import { realDisk } from "../../../storage/disk.js";
import { replaceFileAsync } from "../../../storage/durable-file.js";
import { readText } from "../../../storage/limited-read.js";
import { coversHost, parseCertificates, verifyCertificate } from "../../../transport/pki.js";
import { credentialFiles, credentialsDirectory, rotationFiles } from "./files.js";

/** Names the files that `setup` was last given. */
export const certificateSourceFile = `${credentialsDirectory}/certificate-source.json`;

const pairSchema = v.object({ cert: v.string(), key: v.string() });
/** Paths or PEM texts. */
export type CertificatePair = v.InferOutput<typeof pairSchema>;

/** Returns the original if it is newer than the node's copy. It may have been deleted. @throws if it cannot be used */
export async function findRenewal({ nodeId, peers }: AgentConfig): Promise<CertificatePair | null> {
  const recorded = await readText(certificateSourceFile).catch(() => null);
  if (recorded === null) return null;
  const source = v.parse(pairSchema, JSON.parse(recorded));
  const chain = parseCertificates(await readText(source.cert).catch(() => ""));
  const [certificate] = chain;
  if (certificate === undefined || compareIssue(certificate, await readText(credentialFiles.cert)) <= 0) return null;
  const pair = { cert: chain.join(""), key: await readText(source.key) };
  if (!certificate.checkPrivateKey(createPrivateKey(pair.key)))
    throw new Error(`"${source.key}" is not the key of "${source.cert}"`);
  const host = peers.find(({ name }) => name === nodeId)?.host ?? nodeId;
  if (!certificate.checkHost(nodeId, { subject: "never", wildcards: false }) || !coversHost(certificate, host))
    throw new Error(`"${source.cert}" is not valid for both "${nodeId}" and "${host}"`);
  await requireAdmissible(pair);
  return pair;
}

/** Positive if `certificate` was issued after `other`. */
export function compareIssue(certificate: X509Certificate, other: string): number {
  return Date.parse(certificate.validFrom) - Date.parse(new X509Certificate(other).validFrom);
}

/** @throws if the other nodes would reject this certificate */
export async function requireAdmissible({ cert }: CertificatePair): Promise<void> {
  if (existsSync(rotationFiles.peerKeys)) throw new Error("a rotation of the credentials is under way");
  await verifyCertificate(cert, await readText(credentialFiles.ca));
}

/** The server does not start with a key that does not match, so nothing that can be slow lies between the two renames. */
export async function installCertificate(pair: CertificatePair): Promise<void> {
  const parts = ["key", "cert"] as const;
  const staged = (part: keyof CertificatePair) => `${credentialFiles[part]}.${process.pid}`;
  for (const part of parts) await replaceFileAsync(staged(part), Buffer.from(pair[part]), 0o600);
  for (const part of parts) renameSync(staged(part), credentialFiles[part]);
  await realDisk.syncDirectory(credentialsDirectory);
}

export function checkRenewal(config: AgentConfig): Promise<Finding[]> {
  const fix = 'Correct that, or run "pg_replica setup" again with --tls-cert-file and --tls-key-file.';
  return findRenewal(config).then(
    () => [],
    (error: unknown) => [
      warning("credentials", "--tls-cert-file", `the renewed certificate is not in use: ${describeError(error)}`, fix),
    ],
  );
}
