/** Connects to the HTTP port of a node, and sends nothing until the node has proved that it is a member of the cluster. */

import { X509Certificate } from "node:crypto";
import { Agent, type ClientRequestArgs } from "node:http";
import type { Duplex } from "node:stream";
import { connect, createSecureContext, type SecureContext, type TLSSocket } from "node:tls";
import { memberServerName } from "../../../../http/member-tls.js";
import { certifies } from "../../../../transport/credentials.js";
import { isSuccessor } from "../../../../transport/endorsement.js";
import { errorCode } from "../../../../transport/errors.js";
import { lookup } from "../../../../transport/lookup.js";
import { coversHost, isOwnAuthority, parseCertificates } from "../../../../transport/pki.js";
import { routeExpiryMs } from "../../state/route.js";
import type { ClusterTrust } from "../../state/trust.js";

export class NotMemberError extends Error {
  constructor(why: string) {
    super(`the node has not proved that it is a member of this cluster: ${why}`);
  }
}

interface Endpoint {
  readonly host: string;
  readonly port: number;
}

/**
 * An agent takes handshakes in turn, and drops one that has waited for 10 s. If a fleet of proxies gave up sooner and tried again,
 * a busy agent would serve only abandoned connections.
 */
const handshakeTimeoutMs = 12_000;

/** Gives HTTP requests a connection to a member. */
export class MemberAgent extends Agent {
  readonly #trust: ClusterTrust;
  readonly #context: SecureContext;

  constructor(trust: ClusterTrust, { keepAlive }: { readonly keepAlive: boolean }) {
    super({ keepAlive, timeout: routeExpiryMs });
    this.#trust = trust;
    this.#context = contextFor(trust.ca);
  }

  override createConnection(
    { host, port }: ClientRequestArgs,
    done?: (error: Error | null, socket: Duplex) => void,
  ): undefined {
    const fail = done as (error: Error) => void;
    const endpoint = { host: String(host), port: Number(port) };
    connectToMember(endpoint, this.#trust, this.#context).then((socket) => done?.(null, socket), fail);
  }
}

async function connectToMember(endpoint: Endpoint, trust: ClusterTrust, context: SecureContext): Promise<TLSSocket> {
  let { ca } = trust;
  let socket = await shakeHands(endpoint, context);
  try {
    const successor = socket.authorized ? null : findSuccessor(socket, ca);
    if (successor !== null) {
      socket.destroy();
      ca = successor;
      socket = await shakeHands(endpoint, contextFor(ca));
    }
    if (!socket.authorized) throw new NotMemberError(`its certificate was rejected (${socket.authorizationError})`);
    if (!isIssuedForHost(socket, ca, endpoint.host) && !trust.members.some((name) => certifies(socket, name)))
      throw new NotMemberError("its certificate names no known member");
    return socket;
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

function contextFor(ca: string): SecureContext {
  return createSecureContext({ ca, minVersion: "TLSv1.3" });
}

/** The caller must check `authorized`. The handshake goes on without it, because only then does Node.js reveal the chain. */
function shakeHands(endpoint: Endpoint, secureContext: SecureContext): Promise<TLSSocket> {
  return new Promise((resolve, reject) => {
    const verification = { secureContext, rejectUnauthorized: false, checkServerIdentity: () => undefined };
    const socket = connect({ ...endpoint, ...verification, servername: memberServerName, lookup });
    const giveUp = () => socket.destroy(new Error("the agent does not answer"));
    let timer = setTimeout(giveUp, routeExpiryMs);
    socket.once("connect", () => {
      clearTimeout(timer);
      timer = setTimeout(giveUp, handshakeTimeoutMs);
    });
    socket.setNoDelay();
    socket.once("secureConnect", () => {
      clearTimeout(timer);
      resolve(socket);
    });
    socket.on("error", (error) => {
      clearTimeout(timer);
      const hasNoTls = /^(ERR_SSL_|EPROTO$)/.test(errorCode(error));
      reject(hasNoTls ? new NotMemberError("it does not offer TLS") : error);
    });
  });
}

/** Returns the CA that the peer has sent, if rotations have led to it from one of those in `ca`. */
function findSuccessor(socket: TLSSocket, ca: string): string | null {
  const raw = socket.getPeerCertificate(true).issuerCertificate?.raw;
  const issuer = raw === undefined ? null : new X509Certificate(raw);
  return issuer !== null && isSuccessor(issuer, parseCertificates(ca)) ? String(issuer) : null;
}

/**
 * True for a certificate that our own CA has issued for this host, as to a new member at a former one's address. With another CA,
 * the host proves nothing, because that CA may also certify whoever gets the address next.
 */
function isIssuedForHost(socket: TLSSocket, ca: string, host: string): boolean {
  const certificate = new X509Certificate(socket.getPeerCertificate().raw);
  const isOurs = parseCertificates(ca).some((one) => isOwnAuthority(one) && certificate.verify(one.publicKey));
  return isOurs && coversHost(certificate, host);
}
