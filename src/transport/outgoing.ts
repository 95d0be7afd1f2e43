/** The outgoing link to one peer. It connects, performs the handshake and checks that the peer still responds. */
import type { Socket } from "node:net";
import { splitAddress } from "../control/api/view.js";
import type { Message, NodeId } from "../raft/types.js";
import { Connection, describeEnding, type Ending } from "./connection.js";
import { certifies, foreignKey, hasAcceptedKey, isAccepted, presented } from "./credentials.js";
import { dial } from "./dialing.js";
import { errorCode } from "./errors.js";
import { encodeFrame, FrameError, maxFrameBytes } from "./frames.js";
import { Dialer, describePeer, HandshakeError } from "./handshake.js";
import type { Problems } from "./problems.js";
import { RoundTrip } from "./round-trip.js";
import type { Tuning } from "./tuning.js";
import type { AppMessage, PeerIdentity, TransportOptions } from "./types.js";
import { parseMemberFrame, raftFrame, reconnectFrame } from "./wire.js";

export interface OutgoingEvents {
  /** @param version the peer's newest protocol version */
  onUp(version: number): void;
  /** Called when an established link closes unexpectedly. */
  onDown(): void;
  /** A message from a peer that has no link of its own. */
  onApp(message: AppMessage): void;
}

/** These errors mean that the peer is down or not started yet, which is normal and not reported. */
const silentErrors = new Set([
  "ECONNREFUSED",
  "ETIMEDOUT",
  "EHOSTUNREACH",
  "ENETUNREACH",
  "EHOSTDOWN",
  "ECONNRESET",
  "EPIPE",
]);

const hungUp =
  "closed the connection during the handshake, probably because of a different secret, version or TLS setting (see its log)";

/** Explains why there is no link. In the text, "it" is the peer. */
function describeFailure(ending: Ending, opened: boolean, wasEstablished: boolean): string {
  if (ending.kind === "problem") return `it ${ending.text}`;
  if (ending.kind === "closed" && !opened) return "no answer";
  const isHangUp = ending.kind === "lost" && ending.error === null && opened && !wasEstablished;
  return isHangUp ? `it ${hungUp}` : describeEnding(ending);
}

export class OutgoingLink {
  readonly address: string;
  /** The address last dialed, which may be an alternative address. */
  #place = "";
  readonly #id: NodeId;
  readonly #options: TransportOptions;
  readonly #tuning: Tuning;
  readonly #problems: Problems;
  readonly #events: OutgoingEvents;
  readonly #key: string;
  #connection: Connection | null = null;
  #socket: Socket | null = null;
  #secret: Uint8Array | null = null;
  #established = false;
  #peerUsesLegacySecrets = false;
  #peerVersion = 0;
  /** True if either side ends the current connection only to replace it. */
  #isReplaced = false;
  #failure: string | null = null;
  /** The socket whose connection attempt is still unanswered, or null. */
  #unheard: Socket | null = null;
  #retry: NodeJS.Timeout | null = null;
  #timer: NodeJS.Timeout | null = null;
  #delayMs: number;
  #unanswered = 0;
  #roundTrip = new RoundTrip();
  #stopped = false;

  constructor(
    id: NodeId,
    address: string,
    options: TransportOptions,
    tuning: Tuning,
    problems: Problems,
    events: OutgoingEvents,
  ) {
    this.#id = id;
    this.address = address;
    this.#options = options;
    this.#tuning = tuning;
    this.#problems = problems;
    this.#events = events;
    this.#key = `member ${id}`;
    this.#delayMs = options.reconnectMinMs;
  }

  get established(): boolean {
    return this.#established;
  }

  /** Why the last attempt or connection ended. Null if the link is up or no attempt has finished. */
  get failure(): string | null {
    return this.#failure;
  }

  get roundTripMs(): number | null {
    return this.#established ? this.#roundTrip.estimateMs : null;
  }

  /** True while the link is up and the peer uses comment lines as secrets. */
  get peerUsesLegacySecrets(): boolean {
    return this.#established && this.#peerUsesLegacySecrets;
  }

  get isAwaitingAnswer(): boolean {
    return this.#unanswered > 0;
  }

  start(): void {
    this.#dial();
  }

  stop(): void {
    this.#stopped = true;
    if (this.#retry !== null) clearTimeout(this.#retry);
    this.#retry = null;
    this.#connection?.close();
  }

  /** Reconnects without waiting for the backoff, because the peer has just shown that it is up. */
  hurry(): void {
    this.#delayMs = this.#options.reconnectMinMs;
    if (this.#unheard !== null) this.#connection?.close();
    if (this.#retry === null) return;
    clearTimeout(this.#retry);
    this.#retry = null;
    this.#dial();
  }

  /** Reconnects if the link's secret or key is no longer accepted, or the CAs or the optional credential have changed. */
  credentialsChanged(isOtherTrust: boolean): void {
    const credentials = this.#options.credentials();
    // The end of a handshake checks the key.
    const hasKey = !this.#established || this.#socket === null || hasAcceptedKey(this.#socket, credentials);
    if (!isOtherTrust && hasKey && isAccepted(this.#secret, credentials)) return;
    this.#replace(this.#established ? reconnectFrame(this.#peerVersion) : null);
  }

  #replace(last: object | null): void {
    this.#isReplaced = true;
    this.#connection?.close(last);
  }

  sendRaft(message: Message): void {
    if (!this.#established) return;
    this.#send(
      raftFrame(message),
      message.type === "AppendEntries" || message.type === "InstallSnapshot",
      message.type,
    );
  }

  sendApp(message: AppMessage): void {
    if (!this.#established) return;
    if (message.kind === "gossip") this.#connection?.sendGossip(message.gossip, this.#peerVersion);
    else this.#send({ t: "app", message }, false, message.kind);
  }

  #send(frame: object, droppable: boolean, what: string): void {
    const bytes = encodeFrame(frame);
    if (bytes.length - 4 > maxFrameBytes) {
      this.#problems.report(
        this.#key,
        `dropped a message (${what}) of ${bytes.length} bytes for member ${this.#id}: the limit is ${maxFrameBytes} bytes`,
      );
      return;
    }
    this.#connection?.sendBytes(bytes, droppable);
  }

  /** In turns. */
  #nextPlace(): string {
    const other = this.#place === this.address ? this.#options.otherAddress?.(this.#id) : null;
    return other ?? this.address;
  }

  #dial(): void {
    this.#place = this.#nextPlace();
    const { host, port } = splitAddress(this.#place);
    if (host === "" || port < 1 || port > 65_535) {
      this.#problems.report(this.#key, `member ${this.#id} has the address "${this.#place}", which is not host:port`);
      return;
    }
    const { secret, tls } = presented(this.#options.credentials());
    this.#secret = secret;
    const { self, protocol } = this.#options;
    const dialer = new Dialer({
      self,
      to: this.#id,
      secret,
      check: (peer) => this.#check(peer, socket),
      onSuperseded: (why) => this.#options.events.onSuperseded?.(`the peer at ${this.#place} says that ${why}`),
      ...(protocol === undefined ? {} : { protocol }),
    });
    let opened = false;
    const onOpen = () => {
      opened = true;
      this.#roundTrip = new RoundTrip();
      this.#request(dialer.hello);
    };
    const socket: Socket = dial(host, port, tls, onOpen, this.#tuning.addressTimeoutMs);
    const connection: Connection = new Connection(socket, this.#tuning.outboxBytes, {
      onFrame: (frame) => {
        if (this.#established) this.#onAnswer(connection, frame);
        else this.#onHandshake(dialer, frame);
      },
      onEnd: (ending) => this.#onEnd(ending, opened),
    });
    this.#connection = connection;
    this.#socket = socket;
    this.#watchAttempts(socket, connection);
    this.#timer = setTimeout(() => {
      if (opened) connection.fail(`did not complete the handshake within ${this.#tuning.handshakeTimeoutMs} ms`);
      else connection.close();
    }, this.#tuning.handshakeTimeoutMs);
  }

  /** TCP retransmits a SYN lost in a partition after 1 s, 3 s and 7 s, so a new attempt gets through sooner. */
  #watchAttempts(socket: Socket, connection: Connection): void {
    this.#unheard = socket;
    let timer: NodeJS.Timeout | undefined;
    const heard = () => {
      clearTimeout(timer);
      // This attempt may end after the next one has started.
      if (this.#unheard === socket) this.#unheard = null;
    };
    // Start the timer only after name resolution, which may take longer.
    socket.on("connectionAttempt", () => {
      clearTimeout(timer);
      timer = setTimeout(() => connection.close(), this.#tuning.connectTimeoutMs);
    });
    socket.once("connect", heard).once("close", heard);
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
      throw new HandshakeError(`is ${describePeer(peer)}, and its certificate was not issued for that name`);
    }
    if (!hasAcceptedKey(socket, this.#options.credentials())) throw new HandshakeError(foreignKey);
    const verdict = this.#options.accepts(peer);
    if (!verdict.ok) throw new HandshakeError(`is ${describePeer(peer)}, which is not accepted: ${verdict.why}`);
  }

  /** Sends a frame that the peer answers at once, and times the answer. */
  #request(frame: object): void {
    this.#roundTrip.sent(performance.now());
    this.#connection?.send(frame);
  }

  #onHandshake(dialer: Dialer, frame: unknown): void {
    this.#roundTrip.answered(performance.now());
    const reply = dialer.receive(frame);
    if (reply !== null) {
      this.#request(reply);
      return;
    }
    if (this.#timer !== null) clearTimeout(this.#timer);
    if (this.#connection !== null) this.#connection.frameLimitBytes = maxFrameBytes;
    this.#established = true;
    this.#isReplaced = false;
    this.#peerVersion = dialer.peerVersion;
    this.#peerUsesLegacySecrets = dialer.peerUsesLegacySecrets;
    this.#failure = null;
    this.#delayMs = this.#options.reconnectMinMs;
    this.#unanswered = 0;
    this.#problems.wellAgain(this.#key);
    this.#events.onUp(dialer.peerVersion);
  }

  /**
   * A vanished host sends no FIN, and TCP takes minutes to notice that or to resume after a partition. Missed pings are
   * counted instead of timed, so that a process that was itself frozen does not drop its peers when it resumes.
   */
  ping(): void {
    if (!this.#established) return;
    if (this.#unanswered >= this.#tuning.maxUnansweredPings) {
      this.#connection?.close();
      return;
    }
    this.#unanswered += 1;
    this.#request({ t: "ping" });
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
      this.#replace(null);
      return;
    }
    if (answer.t !== "pong")
      throw new FrameError("sent a ping, or a message of another node, on a connection that it did not open");
    this.#roundTrip.answered(performance.now());
    this.#unanswered = 0;
  }

  #onEnd(ending: Ending, opened: boolean): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    const wasEstablished = this.#established;
    this.#established = false;
    this.#connection = null;
    this.#socket = null;
    if (this.#stopped) return;
    this.#failure = describeFailure(ending, opened, wasEstablished);
    this.#reportEnding(ending, opened, wasEstablished);
    this.#retryLater();
    if (wasEstablished && !this.#isReplaced) this.#events.onDown();
  }

  #reportEnding(ending: Ending, opened: boolean, wasEstablished: boolean): void {
    const who = `the peer at ${this.#place} (member ${this.#id})`;
    if (ending.kind === "problem") this.#problems.report(this.#key, `${who} ${ending.text}`);
    else if (ending.kind === "lost" && ending.error !== null) {
      if (silentErrors.has(errorCode(ending.error))) return;
      this.#problems.report(this.#key, `cannot connect to ${who}: ${describeEnding(ending)}`);
    } else if (ending.kind === "lost" && opened && !wasEstablished) {
      this.#problems.report(this.#key, `${who} ${hungUp}`);
    }
  }

  #retryLater(): void {
    const delayMs = this.#delayMs * (0.5 + this.#tuning.random() / 2);
    this.#delayMs = Math.min(this.#delayMs * 2, this.#options.reconnectMaxMs);
    this.#retry = setTimeout(() => {
      this.#retry = null;
      this.#dial();
    }, delayMs);
  }
}
