/** Creates the certificates that a proxy signs itself. */
import { execFileSync } from "node:child_process";
import type { X509Certificate } from "node:crypto";
import { hostname, networkInterfaces } from "node:os";
import { CliError, describeError } from "../../../../cli/errors.js";
import { alternativeNames, loopbackHosts } from "../../../../transport/pki.js";

export type KeyPair = { readonly cert: string; readonly key: string };

const poolerCommonName = "pgbouncer";

/** False for a certificate that the operator has supplied. */
export function isPoolerSelfSigned({ subject, issuer }: X509Certificate): boolean {
  return subject === issuer && subject === `CN=${poolerCommonName}`;
}

/** Names every host that `uri` may print for this machine. */
export function selfSignedKeyPair(address = hostname(), commonName = poolerCommonName): KeyPair {
  const own = Object.values(networkInterfaces()).flatMap((all = []) =>
    all.flatMap((one) => (one.scopeid ? [] : one.address)),
  );
  const request = [
    ...["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", "-"],
    ...["-days", "3650", "-subj", `/CN=${commonName}`],
    ...["-addext", `subjectAltName=${alternativeNames([address, hostname(), ...loopbackHosts, ...own])}`],
  ];
  try {
    const pem = execFileSync("openssl", request, { encoding: "utf8", stdio: "pipe" });
    const split = pem.indexOf("-----BEGIN CERTIFICATE");
    return { key: pem.slice(0, split), cert: pem.slice(split) };
  } catch (error) {
    const message = `could not create a certificate: ${describeError(error)}`;
    throw new CliError("no-certificate", message, "Install openssl, or use --cert and --key.");
  }
}
