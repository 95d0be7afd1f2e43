/** Opens plain or TLS sockets, and parses addresses. */
import { connect as connectPlain, type Socket } from "node:net";
import { connect as connectTls, createSecureContext, type SecureContext } from "node:tls";
import type { TlsFiles } from "./credentials.js";
import { lookup } from "./lookup.js";
import { defaultTuning, type Tuning } from "./tuning.js";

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

export interface RaceEvents {
  /** Runs when TCP is connected, before the socket's own listeners. */
  onConnect(socket: Socket): void;
  /** @param error null after a timeout or a cancellation */
  onFailure(error: Error | null): void;
}

/**
 * Opens sockets at short intervals until one connects or fails, because TCP waits for at least 1 s before it repeats a
 * lost SYN. The earlier ones stay open meanwhile, as the link may merely be slow. Exactly one event is reported.
 *
 * @returns a function that cancels the race
 */
export function raceSockets(
  open: () => Socket,
  tuning: Pick<Tuning, "connectTimeoutMs" | "redialMs">,
  events: RaceEvents,
): () => void {
  const sockets: Socket[] = [];
  let timeout: NodeJS.Timeout | undefined;
  let redial: NodeJS.Timeout | undefined;
  const finish = (winner: Socket | null, error: Error | null = null) => {
    if (sockets.length === 0) return;
    clearTimeout(timeout);
    clearInterval(redial);
    for (const socket of sockets.splice(0)) if (socket !== winner) socket.destroy();
    if (winner === null) events.onFailure(error);
    else events.onConnect(winner);
  };
  const add = () => {
    const socket = open();
    sockets.push(socket);
    return socket.prependOnceListener("connect", () => finish(socket)).on("error", (error) => finish(null, error));
  };
  // Start the timers only after name resolution, which may take longer.
  add().on("connectionAttempt", () => {
    if (sockets.length === 0) return;
    clearTimeout(timeout);
    timeout = setTimeout(() => finish(null), tuning.connectTimeoutMs);
    redial ??= setInterval(add, tuning.redialMs);
  });
  return () => finish(null);
}
