/** The interface of the peer transport, which sends length-prefixed JSON frames over one TCP port per node. */

import type { Message, NodeId } from "../raft/types.js";
import type { PeerCredentials } from "./credentials.js";
import type { AppMessage, RpcRequest, RpcResponse, StreamRequest } from "./schemas.js";

export type { AppMessage, RpcRequest, RpcResponse, StreamRequest };

export type AppMessageOf<K extends AppMessage["kind"]> = Extract<AppMessage, { kind: K }>;

/** Answers a machine that presents a join token or asks for one. Never rejects. @param session identifies the TLS session */
export type EnrollmentHandler = (
  args: Readonly<Record<string, unknown>>,
  remote: string,
  session: Buffer,
) => Promise<RpcResponse>;

export interface PeerIdentity {
  readonly clusterId: string;
  /** 0 for an RPC client. */
  readonly id: NodeId;
  readonly name: string;
  readonly incarnation: string;
}

export interface RpcCaller {
  /** The newest peer protocol that the caller speaks. Defaults to this release's. */
  readonly protocol?: number;
  readonly name: string;
  readonly address: string;
  /** True if the caller's certificate was issued for this node name, or if TLS is off. */
  readonly certifies: (nodeName: string) => boolean;
}

export interface IncomingStream {
  /**
   * Waits briefly, and returns the whole pieces that have arrived, if any. The bytes are valid until the next call.
   * @throws once the stream has ended, for whatever reason
   */
  read(): Promise<Uint8Array>;
  close(): void;
}

export interface Streams {
  /** Less data than this is not worth a new connection. */
  readonly leastBytes: number;
  open(from: NodeId, request: StreamRequest): IncomingStream;
}

export interface TransportEvents {
  /** Supplies a stream in pieces of up to 1 MB. Each may be overwritten, and is sent before the next is requested. */
  onStream?(to: NodeId, request: StreamRequest): AsyncIterable<Uint8Array>;
  onRaft(message: Message): void;
  onApp(from: NodeId, message: AppMessage): void;
  onRpc(request: RpcRequest, peer: RpcCaller): Promise<RpcResponse>;
  /** A connection to the member was established, possibly to a new agent process. */
  onConnect?(peer: NodeId): void;
  /** An established connection ended. Not called for failed attempts, or when it is only being replaced. */
  onDisconnect(peer: NodeId): void;
  /** Reports a rejected or faulty peer, once per peer and cause. */
  onProblem(text: string): void;
  /** An authenticated peer reports that force-quorum has replaced this node's cluster. */
  onSuperseded?(text: string): void;
}

export interface TransportOptions {
  readonly self: PeerIdentity;
  readonly listenAddresses: string;
  readonly port: number;
  /** Called for each connection. TLS cannot be turned on or off while the transport runs. */
  readonly credentials: () => PeerCredentials;
  /** Whether to accept a member with this identity, whose newest version is `protocol`. */
  readonly accepts: (
    peer: PeerIdentity,
    protocol: number,
  ) => { readonly ok: true } | { readonly ok: false; readonly why: string };
  /** Returns an alternative address to try for a member, or null. */
  readonly otherAddress?: (id: NodeId) => string | null;
  /** True if force-quorum replaced that cluster with this one. Its nodes are told to stop. */
  readonly hasSuperseded?: (clusterId: string) => boolean;
  /** Defaults to the versions that this release supports. */
  readonly protocol?: ProtocolRange;
  readonly events: TransportEvents;
  /** If absent, the node accepts no TLS connection without a client certificate. */
  readonly enroll?: EnrollmentHandler | undefined;
  /** The longest round trip that must work; timeouts are raised to fit it. Default: 0. */
  readonly maxRoundTripMs?: () => number;
  readonly reconnectMinMs: number;
  readonly reconnectMaxMs: number;
  /** Calls `run` periodically until stopped. Defaults to a separate timer, which costs extra wakeups. */
  readonly repeat?: (everyMs: number, run: () => void) => () => void;
}

export interface Transport {
  readonly streams: Streams;
  /** Rejects with a clear error when the port is in use. */
  start(): Promise<void>;
  /** Opens connections to new members, closes those to members that are gone or moved. */
  setPeers(peers: ReadonlyArray<{ readonly id: NodeId; readonly address: string }>): void;
  /** Drops silently when there is no connection (Raft expects loss). */
  sendRaft(message: Message): void;
  sendApp(to: NodeId, message: AppMessage): void;
  /** The members to which application messages can be sent. */
  connected(): readonly NodeId[];
  /** Returns why this node's own link to the member is down, or null if it is up or the cause is unknown. */
  failure(id: NodeId): string | null;
  /** True if that failure points to another secret or certificate. */
  credentialsDiffer(id: NodeId): boolean;
  /** The round-trip time to a member, measured by the handshake and by keepalive pings. Null while not connected. */
  roundTripMs(id: NodeId): number | null;
  /** The newest protocol version that each member has announced since this agent started. */
  spoken(): ReadonlyMap<NodeId, number>;
  /** Call when `credentials()` has changed. Connections that used withdrawn credentials are reopened. */
  credentialsChanged(): void;
  stop(): Promise<void>;
}

/** Versions of the peer protocol: everything that members and RPC clients send each other, commands of the log included. */
export interface ProtocolRange {
  readonly oldest: number;
  readonly newest: number;
}
