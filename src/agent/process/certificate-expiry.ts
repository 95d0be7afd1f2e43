/** Readiness findings for a node certificate, or a CA in its chain, that expires soon. */
import type { X509Certificate } from "node:crypto";
import { type Finding, restartBlocker, warning } from "../../control/values/findings.js";
import { certificateEndMs, describeExpiry, type TlsFiles } from "../../transport/credentials.js";
import { parseCertificates } from "../../transport/pki.js";

const endOf = ({ validTo }: X509Certificate) => Date.parse(validTo);

/** @param isProvisioned true if `setup` created the node */
export function checkExpiry(tls: TlsFiles | null, isProvisioned: boolean, nowMs: number): Finding[] {
  if (tls === null) return [];
  const check = (setting: string, what: string, endMs: number, fix: string) => {
    const expiry = describeExpiry(endMs, nowMs);
    const report = endMs <= nowMs ? restartBlocker : warning;
    return expiry === null ? [] : [report("credentials", setting, `the ${what} certificate ${expiry}`, fix)];
  };
  const renew = isProvisioned
    ? 'Run "pg_replica certificate renew" on the node.'
    : "Replace the certificate and its key, then reload.";
  const replaceCa = "Replace the CA as described in docs/operating/credentials.md.";
  return [
    ...check("pg_replica.tls_cert_file", "peer", certificateEndMs(tls.cert), renew),
    ...check("pg_replica.tls_ca_file", "CA", Math.min(...issuersOf(tls).map(endOf)), replaceCa),
  ];
}

/** Leaves out CAs that are trusted but not in this node's chain, such as the old one during a rotation. */
function issuersOf({ cert, ca }: TlsFiles): X509Certificate[] {
  const [own, ...others] = parseCertificates(cert + ca);
  const latestFirst = others.sort((a, b) => endOf(b) - endOf(a));
  const chain = new Set(own === undefined ? [] : [own]);
  for (const certificate of chain)
    chain.add(latestFirst.find((issuer) => certificate.checkIssued(issuer)) ?? certificate);
  return [...chain].slice(1);
}
