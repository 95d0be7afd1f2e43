/**
 * The outgoing link to one peer. It keeps one connection established, and replaces it when it stops working.
 *
 * TCP doubles the time between retransmissions, so after an outage a connection can stay silent for as long again. If a
 * firewall has forgotten it, it never recovers. When a pong is overdue, the link therefore dials a second connection, and
 * uses whichever the peer answers first. A peer that was only paused or busy answers the old one first, so a false alarm
 * loses no message.
 */

import { splitAddress } from "../control/diagnosis/view.js";
import { describeError } from "../control/errors.js";
import { nextPauseMs } from "../control/values/backoff.js";
import type { Message, NodeId } from "../raft/types.js";
import { describeEnding, type Ending } from "./connection.js";
import { DialedConnection } from "./dialed.js";
import { errorCode } from "./errors.js";
import { encodeFrame, maxFrameBytes } from "./frames.js";
import type { Problems } from "./problems.js";
import type { Tuning } from "./tuning.js";
import type { AppMessage, TransportOptions } from "./types.js";
import { raftFrame } from "./wire.js";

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
  "closed the connection during the handshake (its log says whether it has rejected this node's secret, version or TLS setting)";

/** Explains why there is no link. In the text, "it" is the peer. */
function describeFailure(ending: Ending, opened: boolean, wasEstablished: boolean): string {
  if (ending.kind === "problem") return `it ${ending.text}`;
  if (ending.kind === "closed" && !opened) return "no answer";
  return isHangUp(ending, opened, wasEstablished) ? `it ${hungUp}` : describeEnding(ending);
}

/** A peer does not reply to a hello that was made with another secret. */
function isHangUp(ending: Ending, opened: boolean, wasEstablished: boolean): boolean {
  return ending.kind === "lost" && ending.error === null && opened && !wasEstablished;
}

function isAboutCredentials(ending: Ending): boolean {
  if (ending.kind === "problem") return ending.denial === "credentials";
  // These are OpenSSL's words, which it uses in dozens of errors and alerts.
  return ending.kind === "lost" && ending.error !== null && /certificate|unknown ca/.test(describeError(ending.error));
}

/** Ping even an active peer every Nth interval, because a firewall may have dropped one of the two links. */
const pingHeardEvery = 4;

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
  /** The established connection. Only this one carries messages. */
  #current: DialedConnection | null = null;
  #attempt: DialedConnection | null = null;
  #failure: string | null = null;
  #credentialsDiffer = false;
  #retry: NodeJS.Timeout | null = null;
  #silence: NodeJS.Timeout | undefined;
  #pauseMs: number | null = null;
  #beatsSincePing = 0;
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
  }

  get established(): boolean {
    return this.#current !== null;
  }

  /** Why the last attempt or connection ended. Null if the link is up or no attempt has finished. */
  get failure(): string | null {
    return this.#failure;
  }

  get credentialsDiffer(): boolean {
    return this.#failure !== null && this.#credentialsDiffer;
  }

  get establishedAddress(): string | null {
    return this.#current?.address ?? null;
  }

  get roundTripMs(): number | null {
    return this.#current?.roundTrip.estimateMs ?? null;
  }

  get isAwaitingAnswer(): boolean {
    return (this.#current?.unansweredBeats ?? 0) > 0;
  }

  start(): void {
    this.#dial();
  }

  stop(): void {
    this.#stopped = true;
    this.#cancelRetry();
    clearTimeout(this.#silence);
    this.#attempt?.close();
    this.#current?.close();
  }

  /** Reconnects without waiting for the backoff, because the peer has just shown that it is up. */
  hurry(): void {
    this.#pauseMs = null;
    if (this.#attempt?.connection === null) this.#attempt.close();
    this.#dial();
  }

  /** Reconnects if the link's secret or key is no longer accepted, or the CAs or the optional credential have changed. */
  credentialsChanged(isOtherTrust: boolean): void {
    for (const dialed of [this.#attempt, this.#current]) {
      if (dialed === null || (!isOtherTrust && dialed.hasAcceptedCredentials)) continue;
      dialed.isReplaced = true;
      dialed.closeToReconnect();
    }
  }

  sendRaft(message: Message): void {
    if (this.#current === null) return;
    this.#send(
      raftFrame(message),
      message.type === "AppendEntries" || message.type === "InstallSnapshot",
      message.type,
    );
  }

  sendApp(message: AppMessage): void {
    if (this.#current === null) return;
    if (message.kind === "gossip") this.#current.connection?.sendGossip(message.gossip);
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
    this.#current?.connection?.sendBytes(bytes, droppable);
  }

  /**
   * Call once per ping interval. A vanished host sends no FIN, and TCP takes minutes to notice that. Missed pings are
   * counted instead of timed, so that a process that was itself frozen does not drop its peers when it resumes.
   *
   * @param isHeard true if recent traffic from the peer makes most pings unnecessary
   */
  beat(isHeard: boolean): void {
    const current = this.#current;
    this.#beatsSincePing += 1;
    if (current === null || (isHeard && this.#beatsSincePing < pingHeardEvery)) return;
    if (current.unansweredBeats >= this.#tuning.maxUnansweredPings) {
      current.closeToReconnect();
      return;
    }
    current.unansweredBeats += 1;
    this.#ping();
  }

  /** Call for each frame from the peer. Members gossip regularly, so silence is the first sign of an outage. */
  heard(isPing: boolean): void {
    if (this.#stopped) return;
    clearTimeout(this.#silence);
    this.#silence = setTimeout(() => this.#probe(), this.#tuning.silenceMs);
    // The peer may be asking because it hears nothing from this node.
    if (isPing && this.#beatsSincePing > 0) this.#probe();
  }

  #probe(): void {
    if (this.#current?.isAwaitingPong === false) this.#ping();
  }

  #ping(): void {
    this.#beatsSincePing = 0;
    this.#current?.ping();
  }

  get #needsConnection(): boolean {
    return this.#current === null || this.#current.isOverdue;
  }

  /** In turns. */
  #nextPlace(): string {
    const other = this.#place === this.address ? this.#options.otherAddress?.(this.#id) : null;
    return other ?? this.address;
  }

  /** One attempt at a time, so that a paused peer finds only one for each handshake timeout when it resumes. */
  #dial(): void {
    this.#cancelRetry();
    if (this.#attempt !== null || !this.#needsConnection) return;
    this.#place = this.#current?.address ?? this.#nextPlace();
    const { host, port } = splitAddress(this.#place);
    if (host === "" || port < 1 || port > 65_535) {
      this.#problems.report(this.#key, `member ${this.#id} has the address "${this.#place}", which is not host:port`);
      return;
    }
    const dialed: DialedConnection = new DialedConnection(this.#id, this.#place, this.#options, this.#tuning, {
      isNeeded: () => this.#needsConnection,
      onEstablished: () => this.#onEstablished(dialed),
      onApp: (message) => {
        this.heard(false);
        this.#events.onApp(message);
      },
      onOverdue: () => this.#dial(),
      onEnd: (ending) => this.#onEnd(dialed, ending),
    });
    this.#attempt = dialed;
  }

  #onEstablished(dialed: DialedConnection): void {
    const old = this.#current;
    this.#current = dialed;
    this.#attempt = null;
    // The peer has closed its end already, so no message on the old connection can follow one on the new.
    old?.close();
    this.#failure = null;
    this.#pauseMs = null;
    this.#problems.wellAgain(this.#key);
    this.#events.onUp(dialed.dialer.peerVersion);
  }

  #onEnd(dialed: DialedConnection, ending: Ending): void {
    if (dialed === this.#current) this.#current = null;
    else if (dialed === this.#attempt) this.#attempt = null;
    else return;
    if (this.#stopped) return;
    this.#retryLater();
    if (this.#current !== null) return;
    const opened = dialed.stage !== "connecting";
    const wasEstablished = dialed.stage === "established";
    this.#failure = describeFailure(ending, opened, wasEstablished);
    this.#credentialsDiffer = isHangUp(ending, opened, wasEstablished) || isAboutCredentials(ending);
    this.#reportEnding(ending, opened, wasEstablished);
    // The peer closes the old connection when it accepts the proof, and that can arrive before its welcome.
    const isReplaced = dialed.isReplaced || this.#attempt?.stage === "proved";
    if (wasEstablished && !isReplaced) this.#events.onDown();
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
    const { reconnectMinMs: firstMs, reconnectMaxMs: longestMs } = this.#options;
    this.#pauseMs = nextPauseMs({ firstMs, longestMs }, this.#pauseMs);
    const delayMs = this.#pauseMs * (0.5 + this.#tuning.random() / 2);
    this.#cancelRetry();
    this.#retry = setTimeout(() => this.#dial(), delayMs);
  }

  #cancelRetry(): void {
    if (this.#retry !== null) clearTimeout(this.#retry);
    this.#retry = null;
  }
}
