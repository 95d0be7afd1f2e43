/** What the agent needs of the peer transport: TCP, one port a node, length-prefixed JSON frames. */
import type { Command, Gossip, Outcome, Report, Token } from "../control/types.js";
import type { Message, NodeId } from "../raft/types.js";
import type { PeerCredentials } from "./credentials.js";

/** Everything members tell each other beside Raft, on the same connections. */
export type AppMessage =
  | { readonly kind: "gossip"; readonly gossip: Gossip }
  /** Holder to leader. `stampNs` is opaque to the leader and comes back in the answer. */
  | { readonly kind: "renew"; readonly token: Token; readonly stampNs: string }
  | { readonly kind: "renewed"; readonly token: Token; readonly stampNs: string }
  | { readonly kind: "renewRefused"; readonly token: Token; readonly why: string }
  | { readonly kind: "report"; readonly token: Token; readonly report: Report }
  /** A node's answer to the leader's wish, or a node's own command: proposed by the leader, applied by all. */
  | { readonly kind: "propose"; readonly requestId: number; readonly command: Command }
  | { readonly kind: "proposed"; readonly requestId: number; readonly outcome: Outcome };

/** Asked by those who are not members (yet): joining nodes and the CLI. One answer each, on the same connection. */
export type GuestRequest =
  | { readonly kind: "clusterInfo" }
  | {
      readonly kind: "register";
      readonly member: Omit<import("../control/types.js").Member, "id">;
      /** Null, both: a witness. */
      readonly systemIdentifier: string | null;
      readonly serverMajor: number | null;
    }
  | { readonly kind: "command"; readonly command: string; readonly args: Readonly<Record<string, unknown>> };

export type GuestResponse =
  | { readonly ok: true; readonly result: unknown }
  | { readonly ok: false; readonly code: string; readonly message: string; readonly hint?: string };

export interface PeerIdentity {
  readonly clusterId: string;
  /** 0 for a guest. */
  readonly id: NodeId;
  readonly name: string;
  readonly incarnation: string;
}

export interface GuestPeer {
  readonly name: string;
  readonly address: string;
  /** Whether its certificate was made out for this node name; true without TLS. */
  readonly certifies: (nodeName: string) => boolean;
}

export interface TransportEvents {
  onRaft(message: Message): void;
  onApp(from: NodeId, message: AppMessage): void;
  onGuest(request: GuestRequest, peer: GuestPeer): Promise<GuestResponse>;
  /** What is sent to this member reaches it from now on: it may be another process than before. */
  onConnect?(peer: NodeId): void;
  /** An established connection to this member ended (not: a connection attempt failed, or this node has other credentials). */
  onDisconnect(peer: NodeId): void;
  /** A refused or broken peer, once per cause and peer: what was wrong and from where. */
  onProblem(text: string): void;
  /** A member that knows the secret says that this node's cluster was given up, and what goes on in its place. */
  onSuperseded?(text: string): void;
}

export interface TransportOptions {
  readonly self: PeerIdentity;
  readonly listenAddresses: string;
  readonly port: number;
  /** Asked for each connection. Whether there is TLS can not change. */
  readonly credentials: () => PeerCredentials;
  /** Whether a member with this id and incarnation is known; others are refused. */
  readonly accepts: (peer: PeerIdentity) => { readonly ok: true } | { readonly ok: false; readonly why: string };
  /** Where a member may be that is not at its address; null or left out: nowhere else. */
  readonly otherAddress?: (id: NodeId) => string | null;
  /** Whether an operator gave that cluster up and made this one of it: its nodes are told not to go on. */
  readonly hasSuperseded?: (clusterId: string) => boolean;
  /** Default: what this program speaks. */
  readonly protocol?: ProtocolRange;
  readonly events: TransportEvents;
  /** The longest round trip that must work; timeouts are raised to fit it. Default: 0. */
  readonly maxRoundTripMs?: () => number;
  readonly reconnectMinMs: number;
  readonly reconnectMaxMs: number;
  /** Calls `run` again and again until it is stopped. Left out: by a timer, which wakes the process for it. */
  readonly repeat?: (everyMs: number, run: () => void) => () => void;
}

export interface Transport {
  /** Rejects with a clear error when the port is in use. */
  start(): Promise<void>;
  /** Opens connections to new members, closes those to members that are gone or moved. */
  setPeers(peers: ReadonlyArray<{ readonly id: NodeId; readonly address: string }>): void;
  /** Drops silently when there is no connection (Raft expects loss). */
  sendRaft(message: Message): void;
  sendApp(to: NodeId, message: AppMessage): void;
  connected(): readonly NodeId[];
  /** Why there is no connection to a member, in words; null: there is one, or nothing is known. */
  failure(id: NodeId): string | null;
  /** The round-trip time to a member, measured by the handshake and by keepalive pings. Null while not connected. */
  roundTripMs(id: NodeId): number | null;
  /** The newest version of the peer protocol that each member has said it speaks, since this node was started. */
  spoken(): ReadonlyMap<NodeId, number>;
  /** `credentials()` gives others now. Connections made with what is no longer accepted end, and are made again. */
  credentialsChanged(): void;
  stop(): Promise<void>;
}

/** Versions of the peer protocol: everything that members and guests send each other, commands of the log included. */
export interface ProtocolRange {
  readonly oldest: number;
  readonly newest: number;
}
