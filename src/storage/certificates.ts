/** Reads files of X.509 certificates. */
import { X509Certificate } from "node:crypto";

/** Returns the certificates in a PEM text, ignoring anything else in it. */
export function parseCertificates(pem: string): X509Certificate[] {
  return certificateBlocks(pem).map((block) => new X509Certificate(block));
}

/** The same as text, without checking it. */
export function certificateBlocks(pem: string): string[] {
  return pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
}

/** True for a CA that `createAuthority` in src/transport/pki.ts has made. */
export function isOwnAuthority({ ca, subject, issuer }: X509Certificate): boolean {
  return ca && subject === issuer && /^CN=pg_replica CA [0-9a-f]{8}$/.test(subject);
}
