/** Opens plain or TLS sockets, and parses addresses. */
import { connect as connectPlain, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import type { TlsFiles } from "./credentials.js";
import { lookup } from "./lookup.js";
import { defaultTuning } from "./tuning.js";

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
      ...tls,
      // Node.js would take an empty string to mean the public CAs.
      ca: [tls.ca],
      minVersion: "TLSv1.3",
      rejectUnauthorized: true,
      // The chain must lead to the cluster's CA. A certificate names a node, not an address, so the name is checked
      // once the handshake has identified the peer.
      checkServerIdentity: () => undefined,
    },
    onOpen,
  );
}
