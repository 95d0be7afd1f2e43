/** Keeps a node's copy of the operator's certificate up to date with --tls-cert-file and --tls-key-file. */
import { X509Certificate } from "node:crypto";
import { resolve } from "node:path";
import { credentialFiles, readClusterFacts } from "../../agent/adapters/provisioning/files.js";
import {
  type CertificatePair,
  certificateSourceFile,
  compareIssue,
  installCertificate,
  requireAdmissible,
} from "../../agent/adapters/provisioning/own-certificate.js";
import { pathProblem } from "../../postgres/os/system.js";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { readTextSync } from "../../storage/limited-read.js";
import { CliError, describeError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import type { SetupFlags } from "./flags.js";
import type { OwnCertificates } from "./inputs.js";

export interface CertificateUpdate {
  readonly source: CertificatePair;
  /** Null if the node has this certificate already. */
  readonly renewal: CertificatePair | null;
}

/** Returns why a node that has its credentials does not take this certificate, or null. */
export async function whyNotInstalled(cert: string): Promise<string | null> {
  if ((await readClusterFacts()).issuesCertificates) return "this cluster issues its own certificates";
  const isOlder = compareIssue(new X509Certificate(cert), readTextSync(credentialFiles.cert)) < 0;
  return isOlder ? `the node has a newer certificate in ${credentialFiles.cert}` : null;
}

/** Returns null if the options are absent or have no effect. @throws CliError */
export async function planCertificate(
  { tlsCertFile, tlsKeyFile }: SetupFlags,
  { cert, key }: OwnCertificates,
): Promise<CertificateUpdate | null> {
  if (!tlsCertFile || !tlsKeyFile || cert === null || key === null || (await whyNotInstalled(cert)) !== null)
    return null;
  const source = { cert: resolve(tlsCertFile), key: resolve(tlsKeyFile) };
  if (readTextSync(credentialFiles.cert) === cert) return { source, renewal: null };
  await requireAdmissible({ cert, key }).catch((error: unknown) => {
    const message = `cannot use the certificate in "${tlsCertFile}": ${describeError(error)}`;
    throw new CliError(
      "bad-certificate",
      message,
      "The node keeps its certificate. See docs/operating/credentials.md.",
    );
  });
  return { source, renewal: { cert, key } };
}

/** Runs as the server's user. */
export async function updateCertificate({ source, renewal }: CertificateUpdate, terminal: Terminal): Promise<void> {
  if (renewal !== null) await installCertificate(renewal);
  const files = Object.values(source);
  // Such a path names a descriptor of setup, and would be one of the agent's own there.
  if (files.some((file) => /^\/(proc\/|dev\/(fd\/|stdin$))/.test(file)))
    return removeFileDurably(certificateSourceFile);
  const record = `${JSON.stringify(source)}\n`;
  if (readFileIfThere(certificateSourceFile) !== record) replaceFileDurably(certificateSourceFile, record);
  for (const file of files) {
    if ((await pathProblem(file, "readable")) !== null)
      return terminal.note(`the server's user cannot read "${file}", so run this command again after each renewal`);
  }
}
