/**
 * Streams carry bulk WAL between members. Each has a connection of its own, so no Raft message queues behind it. The receiver dials
 * if it can, and otherwise asks the sender to. There is at most one stream to and one from each member.
 */
import type { NodeId } from "../raft/types.js";
import { describeEnding } from "./connection.js";
import { DialedConnection } from "./dialed.js";
import type { StreamRole } from "./handshake.js";
import { type StreamLink, StreamReceiver, sendStream } from "./stream-ends.js";
import type { Tuning } from "./tuning.js";
import type { AppMessage, IncomingStream, StreamRequest, Streams, TransportOptions } from "./types.js";

export interface StreamRoutes {
  /** Returns the address at which this node's own link reaches the member, or null. */
  addressOf(id: NodeId): string | null;
  /** Returns the link that the member has opened. */
  returnLink(id: NodeId): { sendApp(message: AppMessage): void } | undefined;
}

/** Ends a stream whose other end has vanished, or that is no longer read. */
const idleMs = 30_000;

export class TcpStreams implements Streams {
  readonly leastBytes = 512 * 1024;
  readonly #options: TransportOptions;
  readonly #tuning: Tuning;
  readonly #routes: StreamRoutes;
  readonly #unconnected = new Map<NodeId, StreamReceiver>();
  /** By this node's role and the member's id. */
  readonly #connections = new Map<string, { close(): void }>();

  constructor(options: TransportOptions, tuning: Tuning, routes: StreamRoutes) {
    this.#options = options;
    this.#tuning = tuning;
    this.#routes = routes;
  }

  open(from: NodeId, request: StreamRequest): IncomingStream {
    const receiver = new StreamReceiver(request, this.#tuning.handshakeTimeoutMs);
    this.#unconnected.set(from, receiver);
    if (this.dial(from, "receiver", (why) => receiver.close(why))) return receiver;
    const link = this.#routes.returnLink(from);
    if (link === undefined) receiver.close("its agent is not connected");
    else link.sendApp({ kind: "dialStream" });
    return receiver;
  }

  /** Returns false if the member cannot be dialed. */
  dial(id: NodeId, role: StreamRole, onFailure?: (why: string) => void): boolean {
    const address = this.#routes.addressOf(id);
    if (address === null) return false;
    const key = `${role} ${id}`;
    this.#connections.get(key)?.close();
    const dialed: DialedConnection = new DialedConnection(id, address, this.#options, this.#tuning, {
      stream: role,
      isNeeded: () => true,
      onEstablished: () => {
        this.#connections.delete(key);
        this.connected(id, role, dialed.streamLink);
      },
      onApp: () => undefined,
      onOverdue: () => undefined,
      onEnd: (ending) => onFailure?.(describeEnding(ending)),
    });
    this.#connections.set(key, dialed);
    return true;
  }

  /** @param role this node's */
  connected(id: NodeId, role: StreamRole, link: StreamLink): void {
    const { socket, connection } = link;
    const key = `${role} ${id}`;
    this.#connections.get(key)?.close();
    this.#connections.set(key, connection);
    socket.setTimeout(idleMs, () => connection.close());
    socket.once("close", () => this.#connections.get(key) === connection && this.#connections.delete(key));
    const { onStream } = this.#options.events;
    const receiver = this.#unconnected.get(id);
    if (role === "sender" && onStream) sendStream(link, (request) => onStream(id, request));
    else if (role === "receiver" && receiver) {
      this.#unconnected.delete(id);
      receiver.attach(link);
    } else connection.close();
  }

  closeAll(): void {
    for (const connection of this.#connections.values()) connection.close();
  }
}
