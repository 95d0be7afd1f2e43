/** An inbound connection. After the handshake, the peer is either a member or an RPC client. */

import type { Socket } from "node:net";
import { describeError } from "../control/errors.js";
import type { Message, NodeId } from "../raft/types.js";
import { Connection, type Ending } from "./connection.js";
import type { Admission } from "./connection-limiter.js";
import { certifies, foreignKey, hasAcceptedKey, isAccepted } from "./credentials.js";
import { FrameError, maxFrameBytes, wellFormed } from "./frames.js";
import { Acceptor, describePeer, PeerRefusal, type StreamRole } from "./handshake.js";
import type { Problems } from "./problems.js";
import { parseRpcRequest } from "./schemas.js";
import type { StreamLink } from "./stream-ends.js";
import type { Tuning } from "./tuning.js";
import type { TakeTurn } from "./turns.js";
import type { AppMessage, PeerIdentity, RpcResponse, TransportOptions } from "./types.js";
import { parseMemberFrame, raftFrame, reconnectFrame } from "./wire.js";

/** RPC clients send only small requests. */
const maxRpcFrameBytes = 1024 * 1024;

export interface IncomingEvents {
  /** Paces the input of a peer that is not known to be a member. */
  readonly takeTurn?: TakeTurn;
  /** Returns the address that the member is connected from, or null. */
  placeOf(id: NodeId): string | null;
  /** @param version the peer's newest protocol version */
  onMember(link: IncomingLink, peer: PeerIdentity, version: number): void;
  /** The connection is for a stream, which takes it over. */
  onStream(id: NodeId, role: StreamRole, link: StreamLink): void;
  onHeard?(id: NodeId, isPing: boolean): void;
  onEnd(link: IncomingLink): void;
}

export class IncomingLink {
  /** Set once the peer is identified as a member. */
  peer: PeerIdentity | null = null;
  /** True if either side ends this connection only to replace it. */
  isReplaced = false;
  readonly #options: TransportOptions;
  readonly #tuning: Tuning;
  readonly #problems: Problems;
  readonly #events: IncomingEvents;
  readonly remote: string;
  readonly #socket: Socket;
  readonly #admission: Admission;
  readonly #connection: Connection;
  readonly #acceptor: Acceptor;
  #deadline: NodeJS.Timeout;
  #silentTicks = 0;
  #rpcClient: PeerIdentity | null = null;
  #asked = false;

  constructor(
    socket: Socket,
    admission: Admission,
    options: TransportOptions,
    tuning: Tuning,
    problems: Problems,
    events: IncomingEvents,
  ) {
    this.#socket = socket;
    this.#admission = admission;
    this.#options = options;
    this.#tuning = tuning;
    this.#problems = problems;
    this.#events = events;
    this.remote = socket.remoteAddress ?? "an unknown address";
    const { secrets, optional } = options.credentials();
    this.#acceptor = new Acceptor({
      self: options.self,
      secrets,
      isSecretOptional: optional?.what === "secret",
      check: (peer, to) => this.#check(peer, to),
      ...(options.protocol === undefined ? {} : { protocol: options.protocol }),
    });
    this.#connection = new Connection(socket, tuning.outboxBytes, {
      onFrame: (frame) => this.#onFrame(frame),
      onEnd: (ending) => this.#onEnd(ending),
    });
    this.#connection.takeTurn = events.takeTurn;
    this.#deadline = setTimeout(
      () => this.#connection.fail(`did not complete the handshake within ${tuning.handshakeTimeoutMs} ms`),
      tuning.handshakeTimeoutMs,
    );
  }

  /** True if anything was received since the last tick. */
  get isHeard(): boolean {
    return this.peer !== null && this.#silentTicks === 0;
  }

  close(): void {
    this.#connection.close();
  }

  /** Closes the connection if its secret or key is no longer accepted, or the CAs or the optional credential have changed. */
  credentialsChanged(isOtherTrust: boolean): void {
    // The end of a handshake checks its secret again.
    const known = this.peer ?? this.#rpcClient;
    const isStillAccepted =
      known === null || (this.#hasAcceptedSecret() && hasAcceptedKey(this.#socket, this.#options.credentials()));
    if (!isOtherTrust && isStillAccepted) return;
    this.#replace(this.peer === null ? null : reconnectFrame);
  }

  #replace(last: object | null): void {
    this.isReplaced = true;
    this.#connection.close(last);
  }

  #hasAcceptedSecret(): boolean {
    return isAccepted(this.#acceptor.secret, this.#options.credentials());
  }

  /** Sends on this connection, for a peer to which there is no outgoing link. */
  answer(message: Message): void {
    this.#connection.send(raftFrame(message));
  }

  sendApp(message: AppMessage): void {
    if (message.kind === "gossip") this.#connection.sendGossip(message.gossip);
    else this.#connection.send({ t: "app", message });
  }

  #check(peer: PeerIdentity, to: number): void {
    const { self, accepts } = this.#options;
    const refuse = (why: string, reason?: PeerRefusal["reason"]): never => {
      throw new PeerRefusal(`(${describePeer(peer)}) ${why}`, reason);
    };
    if (!this.#hasAcceptedSecret()) refuse("uses a secret that was withdrawn during the handshake", "credentials");
    if (!hasAcceptedKey(this.#socket, this.#options.credentials())) refuse(foreignKey);
    if (peer.id === 0) {
      if (peer.clusterId !== "" && peer.clusterId !== self.clusterId) {
        refuse(`wants cluster "${peer.clusterId}", but this node belongs to cluster "${self.clusterId}"`);
      }
      return;
    }
    if (this.#options.hasSuperseded?.(peer.clusterId) === true) {
      refuse(
        `belongs to cluster "${peer.clusterId}", which an operator replaced with cluster "${self.clusterId}" using force-quorum`,
        "superseded",
      );
    }
    if (peer.clusterId !== self.clusterId) {
      refuse(`belongs to cluster "${peer.clusterId}", but this node belongs to cluster "${self.clusterId}"`);
    }
    if (to !== self.id)
      refuse(`wants member ${to}, but this node is member ${self.id}: correct the address of one of them`);
    if (peer.id === self.id) refuse("claims this node's own id");
    if (!certifies(this.#socket, peer.name))
      refuse("has a certificate that was not issued for its name", "credentials");
    const verdict = accepts(peer, this.#acceptor.peerVersion);
    if (!verdict.ok) refuse(`is not accepted: ${verdict.why}`);
    // Each process has one link. Two processes with one identity could vote twice and renew each other's lease.
    const place = this.#events.placeOf(peer.id);
    if (place !== null && place !== this.remote) {
      refuse(
        `is connected from both ${place} and ${this.remote}: one machine is a copy of the other. Stop the copy, and move its state directory aside before it starts again`,
      );
    }
  }

  #onFrame(frame: unknown): void {
    if (this.peer !== null) this.#onMemberFrame(this.peer, frame);
    else if (this.#rpcClient !== null) this.#onRpcFrame(this.#rpcClient, frame);
    else this.#onHandshake(frame);
  }

  #onHandshake(frame: unknown): void {
    const { reply, done } = this.#acceptor.receive(frame);
    this.#connection.send(reply);
    if (!done) return;
    this.#connection.encryptWith(this.#acceptor.createCipher());
    clearTimeout(this.#deadline);
    const peer = this.#acceptor.peer!;
    if (peer.id === 0) {
      this.#rpcClient = peer;
      this.#connection.frameLimitBytes = maxRpcFrameBytes;
      this.#closeAfter(this.#tuning.handshakeTimeoutMs);
      return;
    }
    this.#admission.leave(true);
    this.#connection.takeTurn = undefined;
    if (this.#acceptor.stream !== undefined) {
      const { stream, sessionKey } = this.#acceptor;
      this.#events.onStream(peer.id, stream, { socket: this.#socket, connection: this.#connection, sessionKey });
      return;
    }
    this.peer = peer;
    this.#connection.frameLimitBytes = maxFrameBytes;
    this.#problems.wellAgain(this.#key());
    this.#events.onMember(this, peer, this.#acceptor.peerVersion);
  }

  /**
   * Members send pings, so a silent one has vanished without a FIN. Silence is counted in ticks, as on the dialing
   * side.
   */
  watchSilence(): void {
    if (this.peer === null) return;
    this.#silentTicks += 1;
    if (this.#silentTicks > this.#tuning.maxUnansweredPings * 2) this.#connection.close(reconnectFrame);
  }

  #closeAfter(ms: number): void {
    clearTimeout(this.#deadline);
    this.#deadline = setTimeout(() => this.#connection.close(), ms);
  }

  #onMemberFrame(peer: PeerIdentity, frame: unknown): void {
    this.#silentTicks = 0;
    const parsed = parseMemberFrame(frame);
    this.#events.onHeard?.(peer.id, parsed.t === "ping");
    const { events, self } = this.#options;
    switch (parsed.t) {
      case "ping":
        this.#connection.send({ t: "pong" });
        return;
      case "pong":
        throw new FrameError("sent an unsolicited reply");
      case "reconnect":
        this.#replace(null);
        return;
      case "app":
      case "changes":
        events.onApp(peer.id, this.#connection.gossip.decode(parsed));
        return;
      case "raft": {
        const { from, to } = parsed.message;
        if (from !== peer.id || to !== self.id) {
          throw new FrameError(
            `sent a Raft message from ${from} to ${to} on the connection of ${peer.id} to ${self.id}`,
          );
        }
        events.onRaft(parsed.message);
      }
    }
  }

  #onRpcFrame(rpcClient: PeerIdentity, frame: unknown): void {
    if (this.#asked) throw new FrameError("sent a second request on one connection");
    this.#asked = true;
    // Until now, the limit for unknown peers has bounded the partial requests. Without authentication anyone can be an RPC
    // client, so the connection goes on counting.
    if (this.#acceptor.secret !== null || this.#options.credentials().tls !== null) this.#admission.leave(false);
    const request = wellFormed("request", () => parseRpcRequest(frame));
    const answer = this.#options.events.onRpc(request, {
      name: rpcClient.name,
      protocol: this.#acceptor.peerVersion,
      address: this.remote,
      certifies: (nodeName) => certifies(this.#socket, nodeName),
    });
    this.#closeAfter(this.#tuning.rpcTimeoutMs);
    answer
      .catch((error: unknown): RpcResponse => ({ ok: false, code: "internal", message: describeError(error) }))
      .then((response) => this.#connection.close(response));
  }

  #key(): string {
    return this.peer === null ? `stranger ${this.remote}` : `member ${this.peer.id} incoming`;
  }

  #onEnd(ending: Ending): void {
    clearTimeout(this.#deadline);
    if (ending.kind === "problem") {
      const who = this.peer === null ? "" : ` (member ${this.peer.id})`;
      this.#problems.report(this.#key(), `the peer at ${this.remote}${who} ${ending.text}`);
    }
    this.#events.onEnd(this);
  }
}
