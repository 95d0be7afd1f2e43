/** One connection that this node opens to a member: the connection attempt, the handshake and the pings. */
import type { Socket } from "node:net";
import { splitAddress } from "../control/diagnosis/view.js";
import type { NodeId } from "../raft/types.js";
import { Connection, type Ending, transferMs } from "./connection.js";
import { certifies, foreignKey, hasAcceptedKey, isAccepted, presented } from "./credentials.js";
import { dial, raceSockets } from "./dialing.js";
import { FrameError, maxFrameBytes } from "./frames.js";
import { credentialsError, Dialer, describePeer, HandshakeError, type StreamRole } from "./handshake.js";
import type { StreamLink } from "./stream-ends.js";
import type { Tuning } from "./tuning.js";
import type { AppMessage, PeerIdentity, TransportOptions } from "./types.js";
import { parseMemberFrame, reconnectFrame } from "./wire.js";

export interface DialedEvents {
  /** This node's role, if the connection is for a stream. That takes over `streamLink` once it is established. */
  readonly stream?: StreamRole;
  /** Asked before the proof is sent, which makes the peer close the previous connection. */
  isNeeded(): boolean;
  onEstablished(): void;
  onApp(message: AppMessage): void;
  onOverdue(): void;
  /** Exactly once. */
  onEnd(ending: Ending): void;
}

/** Heartbeats and gossip between two pings stay below this. They are spread out, so they delay no ping. */
const routineBytes = 16 * 1024;

export class DialedConnection {
  /** "open" includes TLS. The stage stays as it is when the connection ends. */
  stage: "connecting" | "open" | "proved" | "established" = "connecting";
  /** True if either side ends this connection only to replace it. */
  isReplaced = false;
  /** The periodic pings since the last pong. */
  unansweredBeats = 0;
  /** Null until the peer's host has answered. */
  connection: Connection | null = null;
  readonly address: string;
  readonly dialer: Dialer;
  readonly roundTrip = new RoundTrip();
  readonly #id: NodeId;
  readonly #options: TransportOptions;
  readonly #tuning: Tuning;
  readonly #events: DialedEvents;
  readonly #secret: Uint8Array | null;
  readonly #cancelRace: () => void;
  #socket: Socket | null = null;
  /** Limits the handshake, and afterwards the wait for a pong. */
  #timer: NodeJS.Timeout;
  /** For each unanswered ping, the number of bytes that were sent before it. */
  readonly #pings: number[] = [];
  #confirmedBytes = 0;
  #bytesReadWhenOverdue: number | null = null;

  constructor(id: NodeId, address: string, options: TransportOptions, tuning: Tuning, events: DialedEvents) {
    this.#id = id;
    this.address = address;
    this.#options = options;
    this.#tuning = tuning;
    this.#events = events;
    const { secret, tls } = presented(options.credentials());
    this.#secret = secret;
    const { self, protocol } = options;
    this.dialer = new Dialer({
      self,
      to: id,
      stream: events.stream,
      secret,
      check: (peer) => this.#check(peer, this.#socket!),
      onSuperseded: (why) => options.events.onSuperseded?.(`the peer at ${address} says that ${why}`),
      ...(protocol === undefined ? {} : { protocol }),
    });
    const { host, port } = splitAddress(address);
    const onOpen = () => {
      this.stage = "open";
      this.#request(this.dialer.hello);
    };
    this.#cancelRace = raceSockets(() => dial(host, port, tls, onOpen, tuning.addressTimeoutMs), tuning, {
      onConnect: (socket) => this.#onConnect(socket),
      onFailure: (error) => this.#onEnd(error === null ? { kind: "closed" } : { kind: "lost", error }),
    });
    this.#timer = setTimeout(() => {
      if (this.stage === "connecting") this.close();
      else this.connection?.fail(`did not complete the handshake within ${tuning.handshakeTimeoutMs} ms`);
    }, tuning.handshakeTimeoutMs);
  }

  /** True if a pong is late, and no other data is arriving that could delay it. */
  get isOverdue(): boolean {
    return this.#bytesReadWhenOverdue === this.#socket?.bytesRead;
  }

  get streamLink(): StreamLink {
    return { socket: this.#socket!, connection: this.connection!, sessionKey: this.dialer.sessionKey };
  }

  get isAwaitingPong(): boolean {
    return this.#pings.length > 0;
  }

  get hasAcceptedCredentials(): boolean {
    const credentials = this.#options.credentials();
    // The end of a handshake checks the key.
    const hasKey = this.stage !== "established" || hasAcceptedKey(this.#socket!, credentials);
    return hasKey && isAccepted(this.#secret, credentials);
  }

  close(): void {
    if (this.connection === null) this.#cancelRace();
    else this.connection.close();
  }

  /** Closes the connection, and tells the peer that this process goes on. */
  closeToReconnect(): void {
    if (this.stage === "established") this.connection?.close(reconnectFrame);
    else this.close();
  }

  ping(): void {
    this.#pings.push(this.connection?.sentBytes ?? 0);
    if (this.#pings.length === 1) this.#awaitPong();
    this.#request({ t: "ping" });
  }

  /** A ping queues behind earlier messages. They get time to cross a slow link, because a replacement would lose them. */
  #awaitPong(): void {
    clearTimeout(this.#timer);
    const [sentBytes] = this.#pings;
    if (sentBytes === undefined) return;
    const bulkBytes = Math.max(0, sentBytes - this.#confirmedBytes - routineBytes);
    const expectedMs = 2 * (this.roundTrip.estimateMs ?? 0) + transferMs(bulkBytes);
    const bytesRead = this.#socket!.bytesRead;
    this.#timer = setTimeout(() => {
      this.#bytesReadWhenOverdue = bytesRead;
      if (this.isOverdue) this.#events.onOverdue();
      else this.#awaitPong();
    }, expectedMs + this.#tuning.overdueMs);
  }

  #onConnect(socket: Socket): void {
    this.#socket = socket;
    const connection: Connection = new Connection(socket, this.#tuning.outboxBytes, {
      onFrame: (frame) => {
        if (this.stage === "established") this.#onAnswer(connection, frame);
        else this.#onHandshake(connection, frame);
      },
      onEnd: (ending) => this.#onEnd(ending),
    });
    this.connection = connection;
  }

  #check(peer: PeerIdentity, socket: Socket): void {
    if (peer.id !== this.#id) {
      throw new HandshakeError(`is ${describePeer(peer)}, not member ${this.#id}: correct the address of one of them`);
    }
    if (peer.clusterId !== this.#options.self.clusterId) {
      throw new HandshakeError(
        `belongs to cluster "${peer.clusterId}", but this node belongs to cluster "${this.#options.self.clusterId}"`,
      );
    }
    if (!certifies(socket, peer.name)) {
      throw credentialsError(`is ${describePeer(peer)}, and its certificate was not issued for that name`);
    }
    if (!hasAcceptedKey(socket, this.#options.credentials())) throw new HandshakeError(foreignKey);
    const verdict = this.#options.accepts(peer, this.dialer.peerVersion);
    if (!verdict.ok) throw new HandshakeError(`is ${describePeer(peer)}, which is not accepted: ${verdict.why}`);
  }

  /** Sends a frame that the peer answers at once, and times the answer. */
  #request(frame: object): void {
    this.roundTrip.sent(performance.now());
    this.connection?.send(frame);
  }

  #onHandshake(connection: Connection, frame: unknown): void {
    this.roundTrip.answered(performance.now());
    const proof = this.dialer.receive(frame);
    if (proof === null) {
      clearTimeout(this.#timer);
      connection.frameLimitBytes = maxFrameBytes;
      connection.encryptWith(this.dialer.createCipher());
      this.stage = "established";
      this.#events.onEstablished();
    } else if (this.#events.isNeeded()) {
      this.stage = "proved";
      this.#request(proof);
    } else connection.close();
  }

  #onAnswer(connection: Connection, frame: unknown): void {
    const answer = parseMemberFrame(frame);
    if (answer.t === "raft" && answer.message.from === this.#id && answer.message.to === this.#options.self.id) {
      this.#options.events.onRaft(answer.message);
      return;
    }
    if (answer.t === "app" || answer.t === "changes") {
      this.#events.onApp(connection.gossip.decode(answer));
      return;
    }
    if (answer.t === "reconnect") {
      this.isReplaced = true;
      connection.close();
      return;
    }
    if (answer.t !== "pong")
      throw new FrameError("sent a ping, or a message of another node, on a connection that it did not open");
    this.roundTrip.answered(performance.now());
    this.unansweredBeats = 0;
    this.#confirmedBytes = this.#pings.shift() ?? this.#confirmedBytes;
    this.#awaitPong();
  }

  #onEnd(ending: Ending): void {
    clearTimeout(this.#timer);
    this.#events.onEnd(ending);
  }
}

const roundTripSamples = 3;

/** Estimates the round-trip time from requests that the peer answers in order. */
export class RoundTrip {
  readonly #sentAtMs: number[] = [];
  #samplesMs: number[] = [];

  sent(nowMs: number): void {
    this.#sentAtMs.push(nowMs);
  }

  answered(nowMs: number): void {
    const sentAtMs = this.#sentAtMs.shift();
    if (sentAtMs !== undefined) this.#samplesMs = [...this.#samplesMs, nowMs - sentAtMs].slice(-roundTripSamples);
  }

  /** The minimum of the latest samples, so that a pause of either process is not taken for latency. Null without a sample. */
  get estimateMs(): number | null {
    return this.#samplesMs.length === 0 ? null : Math.min(...this.#samplesMs);
  }
}
