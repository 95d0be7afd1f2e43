/** The text of a join token: "pgr1." and, in base64url, a secret, the CA's hash, the nodes' addresses and a checksum. */
import { createHash, randomBytes } from "node:crypto";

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

export function generateTokenSecret(): string {
  return randomBytes(secretBytes).toString("hex");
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
