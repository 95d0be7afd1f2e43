/**
 * Lets a client that has missed a rotation recognize the cluster's new CA. The former CA signs the new one's key, and the new
 * certificate carries that signature, together with those that the former certificate had. They therefore reach every node
 * that gets ca.crt, whenever it joins.
 *
 * For example, a proxy trusts CA 1 and is switched off during two rotations. The certificate of CA 3 says "key 1 signed key 2" and
 * "key 2 signed key 3", which leads the proxy to CA 3. Nothing leads back, so the holder of key 1 cannot deceive a proxy that has
 * since saved CA 3.
 *
 * An ordinary cross-certificate cannot do this, because our CAs permit no intermediates.
 */
import { createPublicKey, type KeyObject, sign, verify, type X509Certificate } from "node:crypto";
import { isOwnAuthority } from "../storage/certificates.js";

/** Begins an alternative name of a CA's certificate. It continues with a public key, a colon and a signature, in base64url. */
const prefix = "URI:urn:pg-replica:endorsed:";
/** The number of rotations that a client can miss. Each adds about 250 bytes to the certificate. */
const maxEndorsements = 20;

/** Returns the alternative names for the CA that follows `former`. The keys are private keys, as PEM text. */
export function endorse(former: X509Certificate, formerKey: string, nextKey: string): string[] {
  const key = encode(createPublicKey(nextKey));
  const signature = sign("sha256", statementOn(key), formerKey).toString("base64url");
  return [...endorsementsOf(former), `${prefix}${key}:${signature}`].slice(-maxEndorsements);
}

/** True if rotations have led from one of the `trusted` CAs to `candidate`, which may come from anyone. */
export function isSuccessor(candidate: X509Certificate, trusted: readonly X509Certificate[]): boolean {
  if (!isOwnAuthority(candidate)) return false;
  const keys = trusted.filter(isOwnAuthority).map(({ publicKey }) => publicKey);
  for (const endorsement of endorsementsOf(candidate).slice(-maxEndorsements)) {
    const [key = "", signature = ""] = endorsement.slice(prefix.length).split(":");
    if (keys.some((known) => verify("sha256", statementOn(key), known, Buffer.from(signature, "base64url"))))
      keys.push(createPublicKey({ key: Buffer.from(key, "base64url"), format: "der", type: "spki" }));
  }
  return keys.some((key) => encode(key) === encode(candidate.publicKey));
}

function endorsementsOf({ subjectAltName = "" }: X509Certificate): string[] {
  return subjectAltName.split(", ").filter((name) => name.startsWith(prefix));
}

/** The CA's key signs certificates too, and none of those begins with this text. */
function statementOn(key: string): Buffer {
  return Buffer.from(`pg_replica successor ${key}`);
}

function encode(publicKey: KeyObject): string {
  return publicKey.export({ type: "spki", format: "der" }).toString("base64url");
}
