/** Reads and checks the join token and the certificates that the operator gives to `setup`. */

import { createPrivateKey, X509Certificate } from "node:crypto";
import { readStream } from "../../storage/limited-read.js";
import { parseJoinToken, type TokenContents } from "../../transport/join-token.js";
import { coversHost, findIssuer, parseCertificates } from "../../transport/pki.js";
import { readTextOption } from "../client/text-option.js";
import { CliError } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import type { SetupFlags } from "./flags.js";
import type { CredentialsPlan } from "./layout.js";

/** PEM texts. Root reads them, because the server's user may not have access to the files. */
export type OwnCertificates = Readonly<Record<"ca" | "caKey" | "cert" | "key", string | null>>;

export async function readToken(
  { follow, join = follow, joinFile }: SetupFlags,
  terminal: Terminal,
): Promise<TokenContents | null> {
  let given = join;
  if ((join ?? joinFile) === "-")
    given = await (terminal.interactive
      ? terminal.ask("Join token: ")
      : readStream(process.stdin, "standard input").then(String));
  else if (joinFile !== undefined) given = await readTextOption(joinFile, "--join-file");
  if (given === undefined) return null;
  const token = parseJoinToken(given);
  if (token !== null) return token;
  throw new CliError(
    "bad-token",
    given.trim() === "" ? "the join token is empty" : "the join token is incomplete or mistyped",
    `Copy the whole token, which begins with "pgr1."${follow === undefined ? ", or name a file that contains it with --join-file" : ""}.`,
  );
}

export async function readOwnCertificates(flags: SetupFlags, plan: CredentialsPlan): Promise<OwnCertificates> {
  requireCombination(flags, plan);
  const ca = await readPem(flags.tlsCaFile, "--tls-ca-file", "certificate");
  const caKey = await readPem(flags.tlsCaKeyFile, "--tls-ca-key-file", "unencrypted private key");
  const cert = await readPem(flags.tlsCertFile, "--tls-cert-file", "certificate");
  const key = await readPem(flags.tlsKeyFile, "--tls-key-file", "unencrypted private key");
  if (ca !== null && caKey !== null && findIssuer(ca, caKey) === undefined) {
    const message = `no CA certificate in "${flags.tlsCaFile}" matches the key in "${flags.tlsCaKeyFile}"`;
    throw new CliError(
      "bad-certificate",
      message,
      "The file must contain the signing CA and its chain up to the root.",
    );
  }
  if (cert !== null && key !== null) requireNodeCertificate(new X509Certificate(cert), key, plan);
  return { ca, caKey, cert, key };
}

function requireCombination(
  { tlsCaFile, tlsCaKeyFile, tlsCertFile, tlsKeyFile, follow }: SetupFlags,
  plan: CredentialsPlan,
): void {
  const role = follow === undefined ? plan.role : "follower";
  const given = Object.entries({ ca: tlsCaFile, caKey: tlsCaKeyFile, cert: tlsCertFile, key: tlsKeyFile })
    .flatMap(([name, file]) => (file === undefined ? [] : [name]))
    .join();
  if ((role === "first" ? ["", "ca,caKey", "ca,cert,key"] : ["", "cert,key"]).includes(given)) return;
  const hint =
    role === "first"
      ? "Give --tls-ca-file either with --tls-ca-key-file, or with --tls-cert-file and --tls-key-file."
      : "A joining node gets the CA from the cluster. Give only --tls-cert-file and --tls-key-file, or neither.";
  throw new CliError("bad-usage", "invalid combination of TLS options", hint);
}

function requireNodeCertificate(certificate: X509Certificate, key: string, { nodeId, address }: CredentialsPlan): void {
  if (!certificate.checkPrivateKey(createPrivateKey(key))) {
    throw new CliError("bad-certificate", "the key in --tls-key-file does not match --tls-cert-file");
  }
  const hasName = certificate.checkHost(nodeId, { subject: "never", wildcards: false }) !== undefined;
  if (hasName && coversHost(certificate, address)) return;
  throw new CliError(
    "bad-certificate",
    `the certificate in --tls-cert-file is not valid for "${hasName ? address : nodeId}"`,
    `Its subject alternative names (${certificate.subjectAltName ?? "none"}) must include --node-id and --address.`,
  );
}

/** Returns only the wanted kind of PEM block. The CA file is public, so a key in the same file must not come along. */
async function readPem(file: string | undefined, option: string, kind: "certificate" | "unencrypted private key") {
  if (file === undefined) return null;
  const pem = await readTextOption(file, option);
  try {
    if (kind !== "certificate") return createPrivateKey(pem).export({ type: "pkcs8", format: "pem" }).toString();
    const certificates = parseCertificates(pem);
    if (certificates.length > 0) return certificates.join("");
  } catch {
    // OpenSSL's message names only the decoder that failed.
  }
  throw new CliError("bad-certificate", `file "${file}" (${option}) contains no ${kind} in PEM format`);
}
