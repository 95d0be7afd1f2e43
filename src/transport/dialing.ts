/** Opens plain or TLS sockets, and parses addresses. */
import { connect as connectPlain, type Socket } from "node:net";
import { connect as connectTls, createSecureContext, type SecureContext } from "node:tls";
import type { TlsFiles } from "./credentials.js";
import { lookup } from "./lookup.js";
import { defaultTuning } from "./tuning.js";

/** Parsing the files takes milliseconds, and a peer that is down is dialed several times a second. */
const contexts = new WeakMap<TlsFiles, SecureContext>();

function contextOf(tls: TlsFiles): SecureContext {
  // Node.js would take an empty string to mean the public CAs.
  const context = contexts.get(tls) ?? createSecureContext({ ...tls, ca: [tls.ca], minVersion: "TLSv1.3" });
  contexts.set(tls, context);
  return context;
}

/** `onOpen` runs once the connection is established, including TLS. */
export function dial(
  host: string,
  port: number,
  tls: TlsFiles | null,
  onOpen: () => void,
  addressTimeoutMs = defaultTuning.addressTimeoutMs,
): Socket {
  const target = { host, port, lookup, autoSelectFamilyAttemptTimeout: addressTimeoutMs };
  if (tls === null) return connectPlain(target, onOpen);
  return connectTls(
    {
      ...target,
      secureContext: contextOf(tls),
      rejectUnauthorized: true,
      // The chain must lead to the cluster's CA. A certificate names a node, not an address, so the name is checked
      // once the handshake has identified the peer.
      checkServerIdentity: () => undefined,
    },
    onOpen,
  );
}
