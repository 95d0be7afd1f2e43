/** The text of a join token: "pgr1." and, in base64url, a secret, the CA's hash, the nodes' addresses and a checksum. */
import { createHash, createHmac, randomBytes } from "node:crypto";

export interface TokenContents {
  /** In hexadecimal. The cluster stores only `sha256(secret)`. */
  readonly secret: string;
  /** `sha256` of the cluster's CA file. */
  readonly caHash: string;
  /** The Raft addresses of the data nodes, as host:port. */
  readonly addresses: readonly string[];
}

const prefix = "pgr1.";
const secretBytes = 20;
const hashBytes = 32;
const checksumBytes = 4;

export function sha256(data: string | Buffer): string {
  return createHash("sha256").update(data).digest("hex");
}

/** The credentials that a token is exchanged for. */
export interface TokenIssuer {
  /** The first is the one in use. */
  readonly secrets: readonly Uint8Array[];
  readonly caHash: string;
}

/** Begins a secret that ends with a fingerprint of the credentials. Nodes of 0.9.0 check the fingerprint only after it. */
const fingerprintMark = "5ea1";
const fingerprintDigits = 6;

function fingerprintOf(text: string, secret: Uint8Array | undefined, caHash: string): string {
  const digest = createHmac("sha256", secret ?? "").update(`join token ${text} ${caHash}`);
  return digest.digest("hex").slice(0, fingerprintDigits);
}

/** The holder cannot change the fingerprint, because the cluster stores the hash of the whole secret. */
export function generateTokenSecret({ secrets, caHash }: TokenIssuer): string {
  const text = (fingerprintMark + randomBytes(secretBytes).toString("hex")).slice(
    0,
    2 * secretBytes - fingerprintDigits,
  );
  return text + fingerprintOf(text, secrets[0], caHash);
}

/** True if the token is older than the credentials. It would otherwise give their replacements to whoever had the old ones. */
export function predatesCredentials(tokenSecret: string, { secrets, caHash }: TokenIssuer): boolean {
  const text = tokenSecret.slice(0, -fingerprintDigits);
  return !secrets.some((secret) => text + fingerprintOf(text, secret, caHash) === tokenSecret);
}

export function formatJoinToken({ secret, caHash, addresses }: TokenContents): string {
  const body = Buffer.concat([Buffer.from(secret + caHash, "hex"), Buffer.from(addresses.join(","))]);
  const checksum = Buffer.from(sha256(body), "hex").subarray(0, checksumBytes);
  return prefix + Buffer.concat([body, checksum]).toString("base64url");
}

/** Returns null for a truncated or mistyped token. White space is ignored, because terminals and mailers wrap lines. */
export function parseJoinToken(text: string): TokenContents | null {
  const compact = text.replace(/\s/g, "");
  const body = Buffer.from(compact.slice(prefix.length), "base64url").subarray(0, -checksumBytes);
  if (body.length <= secretBytes + hashBytes) return null;
  const contents = {
    secret: body.toString("hex", 0, secretBytes),
    caHash: body.toString("hex", secretBytes, secretBytes + hashBytes),
    addresses: body.toString("utf8", secretBytes + hashBytes).split(","),
  };
  return formatJoinToken(contents) === compact ? contents : null;
}
