/** What a node proves itself with, and what it takes from others. Both can be replaced while it runs. */
import { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";

/** PEM texts. `ca` is the cluster's own authority, or several: whoever they signed may be a member. */
export interface TlsFiles {
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
}

export interface PeerCredentials {
  /** The first is what this node proves itself with; all of them are accepted. None: peers are not authenticated. */
  readonly secrets: readonly Uint8Array[];
  /**
   * Comment lines of the secret file, which release 0.1.0 uses as secrets. To allow a rolling upgrade, they are accepted
   * only while an outgoing link, authenticated by a real secret, shows that a member still runs that release.
   */
  readonly legacySecrets?: readonly Uint8Array[];
  readonly tls: TlsFiles | null;
}

/** When a certificate ends: of several in one PEM text the first, which is the node's own. @throws when it is none */
export function certificateEndMs(pem: string): number {
  return Date.parse(new X509Certificate(pem).validTo);
}

const expiryNoticeMs = 30 * 86_400_000;

/** What is to be said of a certificate that ends soon, or has ended; null: nothing yet. */
export function describeExpiry(endMs: number, nowMs: number): string | null {
  if (endMs - nowMs >= expiryNoticeMs) return null;
  const day = new Date(endMs).toISOString().slice(0, 10);
  return endMs <= nowMs ? `has expired on ${day}` : `expires on ${day}`;
}

/** A leading dot would match any name below it. */
const nodeName = /^[a-z0-9_-][a-z0-9_.-]{0,62}$/;

/** Whether the peer's certificate was made out (as a DNS name in SAN) for this node; true without TLS. */
export function certifies(socket: Socket, name: string): boolean {
  if (!(socket instanceof TLSSocket)) return true;
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined || !nodeName.test(name)) return false;
  const exactly = { subject: "never", wildcards: false, partialWildcards: false } as const;
  return certificate.checkHost(name, exactly) !== undefined;
}

export function isAccepted(secret: Uint8Array | null, { secrets }: PeerCredentials): boolean {
  if (secret === null) return secrets.length === 0;
  return secrets.some((candidate) => Buffer.compare(candidate, secret) === 0);
}
