/**
 * Encodes table data for a member. Without TLS, a connection with a member of 0.9.0 is not encrypted, although replication
 * may be. The data is therefore encrypted with a key derived from the cluster's secret.
 */
import { createCipheriv, createDecipheriv, createHmac, randomBytes } from "node:crypto";
import { type PeerCredentials, presented } from "./credentials.js";

const cipherName = "aes-256-gcm";
const nonceBytes = 12;
const tagBytes = 16;
/** Marks encrypted data while a cluster is gaining TLS, because the receiver may be a step ahead. */
const encryptedMark = "!";

/** @param subject what the data is; `decodePayload` must be given the same text */
export function encodePayload(
  { secrets: [secret], tls, optional }: PeerCredentials,
  subject: string,
  data: Uint8Array,
): string {
  if (tls !== null && optional?.what !== "tls")
    return Buffer.from(data.buffer, data.byteOffset, data.byteLength).toString("base64");
  if (secret === undefined) throw new Error("the nodes do not authenticate each other");
  const nonce = randomBytes(nonceBytes);
  const cipher = createCipheriv(cipherName, keyOf(secret, subject), nonce);
  const bytes = Buffer.concat([nonce, cipher.update(data), cipher.final(), cipher.getAuthTag()]);
  return (tls === null ? "" : encryptedMark) + bytes.toString("base64");
}

/** @throws if the text was not encoded for this subject with one of the secrets */
export function decodePayload(credentials: PeerCredentials, subject: string, text: string): Uint8Array {
  const isMarked = text.startsWith(encryptedMark);
  const bytes = Buffer.from(isMarked ? text.slice(encryptedMark.length) : text, "base64");
  if (presented(credentials).tls !== null && !isMarked) return bytes;
  for (const secret of credentials.secrets) {
    try {
      const decipher = createDecipheriv(cipherName, keyOf(secret, subject), bytes.subarray(0, nonceBytes), {
        authTagLength: tagBytes,
      });
      decipher.setAuthTag(bytes.subarray(-tagBytes));
      return Buffer.concat([decipher.update(bytes.subarray(nonceBytes, -tagBytes)), decipher.final()]);
    } catch {
      // During a rotation, the sender may use another of the secrets.
    }
  }
  throw new Error("the data was not encrypted with a secret of this cluster");
}

function keyOf(secret: Uint8Array, subject: string): Buffer {
  return createHmac("sha256", secret).update(`pg_replica sealed ${subject}`).digest();
}
