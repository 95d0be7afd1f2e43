/** Sends one request to a node without being a member. Used by joining nodes and the CLI. */
import type { Socket } from "node:net";
import { Connection, describeEnding, type Ending } from "./connection.js";
import { certifies, foreignKey, hasAcceptedKey, type PeerCredentials, type TlsFiles } from "./credentials.js";
import { dial } from "./dialing.js";
import { errorCode, TransportError } from "./errors.js";
import { maxFrameBytes, wellFormed } from "./frames.js";
import { credentialsError, Dialer, describePeer, HandshakeError } from "./handshake.js";
import { parseRpcResponse } from "./schemas.js";
import type { PeerIdentity, RpcRequest, RpcResponse } from "./types.js";

export interface RpcClientOptions extends Pick<PeerCredentials, "peerKeys"> {
  readonly host: string;
  readonly port: number;
  readonly secret: Uint8Array | null;
  readonly tls: TlsFiles | null;
  /** The time limit from connecting to receiving the response. */
  readonly timeoutMs: number;
  /** If empty or omitted, any cluster is accepted. */
  readonly clusterId?: string;
  /** Shown in the other node's log. */
  readonly name?: string;
}

/** @throws TransportError if the node is unreachable, times out, is not pg_replica, or denies access */
export function rpcRequest(options: RpcClientOptions, request: RpcRequest): Promise<RpcResponse> {
  const { host, port, secret, tls, timeoutMs, clusterId = "", name = "guest" } = options;
  const place = `${host}:${port}`;
  return new Promise((resolve, reject) => {
    const self = { clusterId, id: 0, name, incarnation: "" };
    const dialer = new Dialer({ self, to: 0, secret, check: (peer) => checkCertificate(socket, peer, options) });
    let welcome = false;
    const socket: Socket = dial(host, port, tls, () => connection.send(dialer.hello));
    const connection: Connection = new Connection(socket, maxFrameBytes, {
      onFrame(frame) {
        if (welcome) {
          resolve(wellFormed("answer", () => parseRpcResponse(frame)));
          connection.close();
          return;
        }
        const reply = dialer.receive(frame);
        welcome = reply === null;
        if (welcome) {
          connection.frameLimitBytes = maxFrameBytes;
          connection.encryptWith(dialer.createCipher());
        }
        connection.send(reply ?? request);
      },
      onEnd(ending) {
        clearTimeout(timer);
        // This has no effect after a response, because the promise is already settled.
        reject(endingError(place, ending, welcome));
      },
    });
    const timer = setTimeout(() => {
      reject(new TransportError("TRANSPORT_TIMEOUT", `${place} did not answer within ${timeoutMs} ms`));
      connection.close();
    }, timeoutMs);
  });
}

function checkCertificate(socket: Socket, peer: PeerIdentity, options: RpcClientOptions): void {
  if (!hasAcceptedKey(socket, options)) throw new HandshakeError(foreignKey);
  if (certifies(socket, peer.name)) return;
  throw credentialsError(`is ${describePeer(peer)}, and its certificate was not issued for that name`);
}

function endingError(place: string, ending: Ending, welcome: boolean): TransportError {
  if (ending.kind === "problem") {
    return new TransportError(
      ending.denial ? "TRANSPORT_DENIED" : "TRANSPORT_PROTOCOL",
      `the peer at ${place} ${ending.text}`,
    );
  }
  const error = ending.kind === "lost" ? ending.error : null;
  if (errorCode(error) === "ECONNREFUSED") {
    return new TransportError(
      "TRANSPORT_REFUSED",
      `nothing is listening at ${place}: check that the server is running and that this is its pg_replica.raft_port`,
      error,
    );
  }
  if (error !== null && errorCode(error) !== "ECONNRESET") {
    return new TransportError("TRANSPORT_UNREACHABLE", `cannot reach ${place}: ${describeEnding(ending)}`, error);
  }
  return welcome
    ? new TransportError("TRANSPORT_UNREACHABLE", `${place} closed the connection before it answered`)
    : new TransportError(
        "TRANSPORT_DENIED",
        `${place} closed the connection during the handshake: it is not pg_replica, or has a different secret, version or TLS setting (see its log)`,
      );
}
