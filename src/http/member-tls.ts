/**
 * Lets a client verify that an HTTP port belongs to a member of the cluster. A client that starts TLS and asks for
 * `memberServerName` gets the certificate that the node shows to its peers, whether the port otherwise speaks HTTP or HTTPS.
 */
import { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { createSecureContext, type SecureContext, type TlsOptions } from "node:tls";
import type { TlsFiles } from "../transport/credentials.js";
import { isOwnAuthority, parseCertificates } from "../transport/pki.js";

/** No real host has a name in this domain. */
export const memberServerName = "member.pg-replica.invalid";

/**
 * True if the handshake that waits in the socket asks for that name, which comes early enough to be in its first packet. An
 * `SNICallback` on the HTTPS server would not do, because Node.js can still show the default certificate if its key has another type.
 */
export function asksForMember(socket: Socket): boolean {
  const hello: Buffer = socket.read(socket.readableLength);
  socket.unshift(hello);
  return hello.includes(memberServerName);
}

/** @param files returns the same object until the files change, and null while the cluster has no TLS */
export function memberSniCallback(files: () => TlsFiles | null): NonNullable<TlsOptions["SNICallback"]> {
  const contexts = new WeakMap<TlsFiles, SecureContext>();
  return (name, use) => {
    const current = name === memberServerName ? files() : null;
    try {
      if (current !== null && !contexts.has(current)) contexts.set(current, contextOf(current));
    } catch (error) {
      return use(error as Error);
    }
    use(null, current === null ? undefined : contexts.get(current));
  };
}

/** The chain includes our own CA, for clients that have missed a rotation. See endorsement.ts. */
function contextOf({ cert, key, ca }: TlsFiles): SecureContext {
  const own = new X509Certificate(cert);
  const issuer = parseCertificates(ca).find((one) => isOwnAuthority(one) && own.checkIssued(one));
  return createSecureContext({ cert: `${cert}\n${issuer ?? ""}`, key, ca: [] });
}
