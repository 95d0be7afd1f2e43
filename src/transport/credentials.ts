/** The credentials that a node presents and accepts. Both can be replaced at run time. */
import { createHash, X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";

/** PEM texts. `ca` holds the cluster's authorities; any certificate that they signed can identify a member. */
export interface TlsFiles {
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
}

export interface PeerCredentials {
  /** This node authenticates with the first secret and accepts all of them. If empty, peers are not authenticated. */
  readonly secrets: readonly Uint8Array[];
  readonly tls: TlsFiles | null;
  /**
   * If present, a peer's certificate must have one of these keys (`keyDigest`). Whoever has the secret and the CA's key can
   * make a certificate for any name, but not for a member's key.
   */
  readonly peerKeys?: readonly string[] | undefined;
  /**
   * The credential that a running cluster is gaining. Peers are still admitted without it, on the strength of the other one.
   * This node dials with it once all members accept it.
   */
  readonly optional?: { readonly what: "tls" | "secret"; readonly isUsed: boolean } | undefined;
}

/** What this node presents when it dials. It never falls back to less. */
export function presented({ secrets, tls, optional }: PeerCredentials): {
  secret: Uint8Array | null;
  tls: TlsFiles | null;
} {
  return { secret: secrets[0] ?? null, tls, ...(optional?.isUsed === false && { [optional.what]: null }) };
}

export function keyDigest({ publicKey }: X509Certificate): string {
  return createHash("sha256")
    .update(publicKey.export({ type: "spki", format: "der" }))
    .digest("hex");
}

export function hasAcceptedKey(socket: Socket, { peerKeys }: Pick<PeerCredentials, "peerKeys">): boolean {
  if (peerKeys === undefined) return true;
  const certificate = socket instanceof TLSSocket ? socket.getPeerX509Certificate() : undefined;
  return certificate !== undefined && peerKeys.includes(keyDigest(certificate));
}

/** Completes a sentence about a peer that fails `hasAcceptedKey`. */
export const foreignKey = "does not have the key of a node that takes part in the rotation of the credentials";

/** Returns the expiry time of the first certificate in `pem`, which is the node's own. @throws if it is invalid */
export function certificateEndMs(pem: string): number {
  return Date.parse(new X509Certificate(pem).validTo);
}

const expiryNoticeMs = 30 * 86_400_000;

/** Describes a certificate that has expired or expires soon. Returns null otherwise. */
export function describeExpiry(endMs: number, nowMs: number): string | null {
  if (endMs - nowMs >= expiryNoticeMs) return null;
  const day = new Date(endMs).toISOString().slice(0, 10);
  return endMs <= nowMs ? `expired on ${day}` : `expires on ${day}`;
}

/** A leading dot would match any name below it. */
const nodeName = /^[a-z0-9_-][a-z0-9_.-]{0,62}$/;

/** Whether the peer's certificate was issued (as a DNS name in SAN) for this node; true without TLS. */
export function certifies(socket: Socket, name: string): boolean {
  if (!(socket instanceof TLSSocket)) return true;
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined || !nodeName.test(name)) return false;
  const exactly = { subject: "never", wildcards: false, partialWildcards: false } as const;
  return certificate.checkHost(name, exactly) !== undefined;
}

export function isAccepted(secret: Uint8Array | null, { secrets, optional }: PeerCredentials): boolean {
  if (secret === null) return secrets.length === 0 || optional?.what === "secret";
  return secrets.some((candidate) => Buffer.compare(candidate, secret) === 0);
}
