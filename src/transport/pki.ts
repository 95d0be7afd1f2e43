/** Issues X.509 certificates. The work is left to the openssl program, which keeps an ASN.1 library out of the agent. */

import { execFile } from "node:child_process";
import { createPrivateKey, generateKeyPairSync, randomBytes, type X509Certificate } from "node:crypto";
import { mkdtemp, writeFile } from "node:fs/promises";
import { isIP } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { isOwnAuthority, parseCertificates } from "../storage/certificates.js";
import { removeTree } from "../storage/deletion.js";
import { readText } from "../storage/limited-read.js";

export { isOwnAuthority, parseCertificates } from "../storage/certificates.js";

const dayMs = 86_400_000;
const authorityLifetimeMs = 20 * 365 * dayMs;
const nodeLifetimeMs = 365 * dayMs;
/** A new certificate must already be valid on a node whose clock is behind. */
const backdateMs = dayMs;
const opensslTimeoutMs = 20_000;
const requestConfig = "[req]\ndistinguished_name = name\n[name]\n";
const placeholderSubject = "CN=pg_replica placeholder";

/** What a node's certificate attests: agents check the name, and libpq checks the host. */
export interface Subject {
  readonly name: string;
  readonly host: string;
  /** True for a data node. */
  readonly hasServer?: boolean;
}

/**
 * The client of a proxy on its own host verifies a server under one of these names. They permit nothing new only because every
 * data node has the CA's key. So a witness does not get them, and neither does any node of a CA that other programs may trust.
 */
export const loopbackHosts: readonly string[] = ["localhost", "127.0.0.1", "::1"];

/** True if the data nodes' certificates from these CAs have the `loopbackHosts`. */
export function coversLoopback(ca: string): boolean {
  const authorities = parseCertificates(ca);
  return authorities.length > 0 && authorities.every(isOwnAuthority);
}

/** Before version 15, libpq looks for an IP address only among the DNS names. */
export function alternativeNames(hosts: readonly string[]): string {
  return [...new Set(hosts)].flatMap((host) => [`DNS:${host}`, ...(isIP(host) === 0 ? [] : [`IP:${host}`])]).join();
}

export interface AuthorityFiles {
  /** The trusted certificates, in any order. The one that matches `caKey` is the issuer. */
  readonly ca: string;
  readonly caKey: string;
}

export function isCertifiableName(name: string): boolean {
  return /^[a-z0-9_-][a-z0-9_.-]{0,62}$/.test(name);
}

export function isCertifiableHost(host: string): boolean {
  return isIP(host) === 0 ? /^[a-z0-9_][a-z0-9_.-]{0,252}$/i.test(host) : !host.includes("%");
}

export function generateKey(): string {
  const { privateKey } = generateKeyPairSync("ec", { namedCurve: "prime256v1" });
  return privateKey.export({ type: "pkcs8", format: "pem" }).toString();
}

export function coversHost(certificate: X509Certificate, host: string): boolean {
  return (
    (isIP(host) === 0 ? certificate.checkHost(host, { subject: "never" }) : certificate.checkIP(host)) !== undefined
  );
}

export function findIssuer(ca: string, caKey: string): X509Certificate | undefined {
  const key = createPrivateKey(caKey);
  return parseCertificates(ca).find((certificate) => certificate.ca && certificate.checkPrivateKey(key));
}

/** Returns a certificate signing request. Only its public key is used; the issuer sets the names. */
export function createRequest(keyFile: string): Promise<string> {
  return openssl(["req", "-new", "-config", "config", "-key", keyFile, "-subj", "/CN=request"], {
    config: requestConfig,
  });
}

/** Returns a self-signed CA certificate for the key. @param endorsements see endorsement.ts */
export async function createAuthority(keyFile: string, endorsements: readonly string[] = []): Promise<string> {
  return sign({
    commonName: `pg_replica CA ${randomBytes(4).toString("hex")}`,
    extensions: [
      "basicConstraints = critical, CA:TRUE, pathlen:0",
      "keyUsage = critical, keyCertSign, cRLSign",
      ...(endorsements.length > 0 ? [`subjectAltName = ${endorsements.join()}`] : []),
    ],
    lifetimeMs: authorityLifetimeMs,
    request: await createRequest(keyFile),
    issuer: null,
    keyFile,
  });
}

/** Returns a self-signed certificate that serves only to encrypt. It names no host, and nobody is meant to verify it. */
export async function createPlaceholder(): Promise<{ cert: string; key: string }> {
  const args = [
    ...[
      "req",
      "-x509",
      "-config",
      "config",
      "-subj",
      `/${placeholderSubject}`,
      "-days",
      String(authorityLifetimeMs / dayMs),
    ],
    ...["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", "-"],
  ];
  const pem = await openssl(args, { config: requestConfig });
  const start = pem.indexOf("-----BEGIN CERTIFICATE-----");
  return { key: pem.slice(0, start), cert: pem.slice(start) };
}

/** True if the file holds a result of `createPlaceholder`, or is Debian's equivalent. */
export async function isPlaceholderFile(file: string): Promise<boolean> {
  if (file === "/etc/ssl/certs/ssl-cert-snakeoil.pem") return true;
  return readText(file)
    .then((pem) => parseCertificates(pem)[0]?.subject === placeholderSubject)
    .catch(() => false);
}

export async function issueCertificate(
  authority: AuthorityFiles,
  request: string,
  { name, host, hasServer }: Subject,
  lifetimeMs = nodeLifetimeMs,
): Promise<string> {
  if (!isCertifiableName(name) || !isCertifiableHost(host)) {
    throw new Error(`cannot issue a certificate for node ${JSON.stringify(name)} at ${JSON.stringify(host)}`);
  }
  const ca = await readText(authority.ca);
  const issuer = findIssuer(ca, await readText(authority.caKey));
  if (issuer === undefined) throw new Error(`no CA certificate in "${authority.ca}" matches "${authority.caKey}"`);
  return sign({
    commonName: name,
    extensions: [
      "basicConstraints = critical, CA:FALSE",
      "keyUsage = critical, digitalSignature",
      "extendedKeyUsage = serverAuth, clientAuth",
      "authorityKeyIdentifier = keyid, issuer",
      `subjectAltName = ${alternativeNames([name, host, ...(hasServer && isOwnAuthority(issuer) ? loopbackHosts : [])])}`,
    ],
    lifetimeMs,
    request,
    issuer,
    keyFile: authority.caKey,
  });
}

/** @throws unless the certificate is currently valid for both servers and clients, and chains to a root in `ca` */
export async function verifyCertificate(certificate: string, ca: string): Promise<void> {
  for (const purpose of ["sslserver", "sslclient"]) {
    const args = ["verify", "-trusted", "ca", "-untrusted", "certificate", "-purpose", purpose, "certificate"];
    await openssl(args, { ca, certificate });
  }
}

/**
 * Checks the whole chain against revocation lists, as PostgreSQL does. An empty path is left out.
 * @throws if a certificate is revoked, or its CA has no current list
 */
export async function verifyNotRevoked(
  certificate: string,
  ca: string,
  { file, directory }: { readonly file: string; readonly directory: string },
): Promise<void> {
  const lists = [...(file ? ["-CRLfile", file] : []), ...(directory ? ["-CApath", directory] : ["-no-CApath"])];
  const args = ["verify", "-crl_check_all", "-CAfile", "ca", ...lists, "-untrusted", "certificate", "certificate"];
  await openssl(args, { ca, certificate });
}

interface Signing {
  readonly commonName: string;
  readonly extensions: readonly string[];
  readonly lifetimeMs: number;
  readonly request: string;
  /** Null for a self-signed certificate. */
  readonly issuer: X509Certificate | null;
  readonly keyFile: string;
}

const signingConfig = `[ca]
default_ca = authority
[authority]
database = index
serial = serial
new_certs_dir = .
default_md = default
policy = policy
x509_extensions = extensions
[policy]
commonName = supplied
[extensions]
subjectKeyIdentifier = hash
`;

/** Uses "openssl ca" with a throwaway database, because older versions of "openssl x509" cannot set the start time. */
function sign({ commonName, extensions, lifetimeMs, request, issuer, keyFile }: Signing): Promise<string> {
  const time = (offsetMs: number) => new Date(Date.now() + offsetMs).toISOString().replace(/[-:T]|\.\d+/g, "");
  const args = [
    ...["ca", "-batch", "-notext", "-config", "config", "-in", "request", "-subj", `/CN=${commonName}`],
    ...["-startdate", time(-backdateMs), "-enddate", time(lifetimeMs), "-keyfile", keyFile],
    ...(issuer === null ? ["-selfsign"] : ["-cert", "issuer"]),
  ];
  return openssl(args, {
    config: `${signingConfig}${extensions.join("\n")}\n`,
    index: "",
    serial: `01${randomBytes(16).toString("hex")}\n`,
    issuer: issuer?.toString() ?? "",
    request,
  });
}

/** Runs in a temporary directory that contains `files`. Private keys are never among them, but named by absolute path. */
async function openssl(args: readonly string[], files: Readonly<Record<string, string>>): Promise<string> {
  const cwd = await mkdtemp(join(tmpdir(), "pg_replica-openssl-"));
  try {
    for (const [name, text] of Object.entries(files)) await writeFile(join(cwd, name), text);
    return await new Promise((resolve, reject) => {
      execFile("openssl", args, { cwd, timeout: opensslTimeoutMs }, (error, stdout, stderr) => {
        if (error === null) resolve(stdout);
        else if (error.code === "ENOENT") reject(new Error('program "openssl" was not found: install OpenSSL'));
        else reject(new Error(describeFailure(`${stderr}\n${stdout}`)));
      });
    });
  } finally {
    await removeTree(cwd, "own");
  }
}

function describeFailure(output: string): string {
  const rejection = /depth lookup: ?(.*)/.exec(output)?.[1];
  if (rejection !== undefined) return `certificate verification failed: ${rejection}`;
  const lines = output.split("\n").filter((line) => !/^(Using configuration|Check that|Signature ok|$)/.test(line));
  return `openssl failed: ${lines.slice(0, 3).join("; ") || "timed out"}`;
}
