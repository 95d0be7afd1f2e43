/**
 * Identifies and authenticates the peer in four frames:
 *
 *   dialer   hello(identity, whom it wants, nonce, knock)   ->
 *            <-  challenge(identity, nonce, whether a secret is required)                    acceptor
 *   dialer   proof(HMAC)                             ->
 *            <-  welcome(HMAC)   or, to a peer that proved the secret, refused(why)          acceptor
 *
 * Each side states the range of peer protocol versions that it supports, and both use the newest common one, so that
 * consecutive releases can communicate during a rolling upgrade. These four frames are the same in all versions, so
 * either side can report a mismatch.
 *
 * The knock is an HMAC over the hello. A peer without a valid knock gets no reply and so learns nothing. A knock can be
 * replayed, so authentication rests on the proofs. They cover both nonces, both identities and the sender's role, which
 * defeats reflection and replay. The secret is never sent. During rotation an acceptor has several secrets, and the
 * knock selects one. Without TLS, later frames are encrypted with keys from the secret (frame-cipher.ts).
 */

import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";
import * as v from "valibot";
import { protocols } from "../control/consensus/protocol.js";
import { FrameCipher } from "./frame-cipher.js";
import type { PeerIdentity, ProtocolRange } from "./types.js";

/** This text comes from unauthenticated peers and is logged, so it must not contain newlines or terminal controls. */
const text = v.pipe(v.string(), v.maxLength(1024), v.regex(/^[^\p{C}\p{Zl}\p{Zp}]*$/u));
const nonce = v.pipe(v.string(), v.regex(/^[0-9a-f]{64}$/));
const identityEntries = {
  clusterId: text,
  id: v.pipe(v.number(), v.safeInteger(), v.minValue(0)),
  name: text,
  incarnation: text,
};
const preambleSchema = v.object({
  magic: v.literal("pg_replica"),
  protocol: v.number(),
  /** Absent if the peer supports only one version. */
  oldestProtocol: v.exactOptional(v.number()),
});
const helloSchema = v.object({
  t: v.literal("hello"),
  ...identityEntries,
  to: v.pipe(v.number(), v.safeInteger(), v.minValue(0)),
  nonce,
  knock: text,
  stream: v.exactOptional(v.picklist(["sender", "receiver"])),
});
const challengeSchema = v.object({
  t: v.literal("challenge"),
  ...identityEntries,
  nonce,
  secretRequired: v.boolean(),
});
const proofSchema = v.object({ t: v.literal("proof"), proof: text });
const outcomeSchema = v.variant("t", [
  v.object({ t: v.literal("welcome"), proof: text }),
  v.object({
    t: v.literal("refused"),
    why: text,
    superseded: v.exactOptional(text),
    /** True if the peer objects to the secret or the certificate. */
    credentials: v.exactOptional(v.boolean()),
  }),
]);

/** The handshake failed; `message` continues a sentence that starts with the peer's name ("... wants cluster x"). */
export class HandshakeError extends Error {
  override readonly name = "HandshakeError";
  constructor(
    message: string,
    /** The frame to send before closing. It gives a reason only if the peer has proved the secret. */
    readonly last: object | null = null,
    readonly denial: Denial | null = null,
  ) {
    super(message);
  }
}

/** Why two programs that understand each other do not connect: their secrets or certificates, or another refusal. */
export type Denial = "credentials" | "refusal";

export function credentialsError(message: string): HandshakeError {
  return new HandshakeError(message, null, "credentials");
}

/** The acceptor refuses this peer, which has proved the secret and is told why. */
export class PeerRefusal extends Error {
  override readonly name = "PeerRefusal";
  constructor(
    message: string,
    /** "superseded" means that an operator replaced the peer's cluster with this one, so the peer must stop. */
    readonly reason?: "superseded" | "credentials",
  ) {
    super(message);
  }
}

function identityOf(value: PeerIdentity): PeerIdentity {
  const { clusterId, id, name, incarnation } = value;
  return { clusterId, id, name, incarnation };
}

function newNonce(): string {
  return randomBytes(32).toString("hex");
}

/** The newest and the oldest version, as they were sent. */
type AnnouncedVersions = readonly [number, number | null];

export type StreamRole = "sender" | "receiver";

interface Transcript {
  readonly stream: StreamRole | undefined;
  readonly dialer: PeerIdentity;
  readonly to: number;
  readonly dialerNonce: string;
  readonly acceptor: PeerIdentity;
  readonly acceptorNonce: string;
  /** The versions announced by the dialer and the acceptor. Including them prevents downgrade attacks. */
  readonly protocols: readonly [AnnouncedVersions, AnnouncedVersions];
}

/** The proof of "session" is never sent, and serves as a key. */
type ProofOf = "dialer" | "acceptor" | "superseded" | "session";

function makeProof(secret: Uint8Array | null, role: ProofOf, transcript: Transcript): string {
  const { dialer, to, dialerNonce, acceptor, acceptorNonce } = transcript;
  return authenticate(secret, [
    ["pg_replica", transcript.protocols, role, dialerNonce, acceptorNonce, to],
    [dialer.clusterId, dialer.id, dialer.name, dialer.incarnation],
    [acceptor.clusterId, acceptor.id, acceptor.name, acceptor.incarnation],
    ...(transcript.stream === undefined ? [] : [transcript.stream]),
  ]);
}

/** Returns the cipher of a connection that has only the secret to protect it. A stream encrypts its own records. */
function frameCipher(
  secret: Uint8Array | null,
  role: "dialer" | "acceptor",
  transcript: Transcript,
): FrameCipher | null {
  if (secret === null || transcript.stream !== undefined) return null;
  return new FrameCipher(makeProof(secret, "session", transcript), role);
}

interface Knock {
  readonly dialer: PeerIdentity;
  readonly to: number;
  readonly nonce: string;
}

function makeKnock(secret: Uint8Array | null, announced: AnnouncedVersions, { dialer, to, nonce }: Knock): string {
  return authenticate(secret, [
    ["pg_replica", announced, "knock", nonce, to],
    [dialer.clusterId, dialer.id, dialer.name, dialer.incarnation],
  ]);
}

function authenticate(secret: Uint8Array | null, parts: readonly unknown[]): string {
  return secret === null ? "" : createHmac("sha256", secret).update(JSON.stringify(parts)).digest("hex");
}

function sameProof(given: string, wanted: string): boolean {
  const [a, b] = [Buffer.from(given), Buffer.from(wanted)];
  return a.length === b.length && timingSafeEqual(a, b);
}

function parse<T>(schema: v.GenericSchema<unknown, T>, frame: unknown, expected: string): T {
  const parsed = v.safeParse(schema, frame);
  if (parsed.success) return parsed.output;
  throw new HandshakeError(`does not speak the pg_replica protocol (expected ${expected})`);
}

function readPreamble(
  frame: unknown,
  expected: string,
): { readonly range: ProtocolRange; readonly announced: AnnouncedVersions } {
  const { protocol, oldestProtocol } = parse(preambleSchema, frame, expected);
  return {
    range: { oldest: oldestProtocol ?? protocol, newest: protocol },
    announced: [protocol, oldestProtocol ?? null],
  };
}

const announcementOf = ({ oldest, newest }: ProtocolRange): AnnouncedVersions => [newest, oldest];

/** What to do about a peer that is too old for this release. */
const upgradeAdvice = "upgrade every node to 0.10.0 first, or stop all nodes and upgrade them together";

/** Explains why two ranges are incompatible and which node to upgrade. Returns null if they overlap. */
export function protocolMismatch(own: ProtocolRange, peer: ProtocolRange): string | null {
  if (peer.oldest <= own.newest && own.oldest <= peer.newest) return null;
  const advice = peer.oldest > own.newest ? "upgrade pg_replica on this node, one release at a time" : upgradeAdvice;
  return `speaks ${versionsText(peer)} of the peer protocol, but this node speaks ${versionsText(own)}: ${advice}`;
}

function versionsText({ oldest, newest }: ProtocolRange): string {
  return oldest === newest ? `version ${newest}` : `versions ${oldest} to ${newest}`;
}

function preambleOf({ oldest, newest }: ProtocolRange): object {
  return { magic: "pg_replica", protocol: newest, oldestProtocol: oldest };
}

export interface DialerOptions {
  /** The dialer's role, if the connection is for a stream. */
  readonly stream?: StreamRole | undefined;
  readonly self: PeerIdentity;
  /** The member to reach. RPC clients use 0 to accept any node. */
  readonly to: number;
  readonly secret: Uint8Array | null;
  readonly check: (peer: PeerIdentity) => void;
  /** Called when an authenticated peer reports that this node's cluster has been superseded. */
  readonly onSuperseded?: (why: string) => void;
  readonly protocol?: ProtocolRange;
}

/**
 * The connecting side. Given each received frame, it returns the next frame to send, or null when the handshake is
 * complete.
 */
export class Dialer {
  peer: PeerIdentity | null = null;
  /** The peer's newest protocol version, or 0 if not yet known. */
  peerVersion = 0;
  readonly #options: DialerOptions;
  readonly #nonce = newNonce();
  readonly #protocol: ProtocolRange;
  #transcript: Transcript | null = null;

  constructor(options: DialerOptions) {
    this.#options = options;
    this.#protocol = options.protocol ?? protocols;
  }

  /** Made on demand, because most attempts to reach a peer that is down never get this far. */
  get hello(): object {
    const { secret, to, stream } = this.#options;
    const self = identityOf(this.#options.self);
    const knock = makeKnock(secret, announcementOf(this.#protocol), { dialer: self, to, nonce: this.#nonce });
    return {
      t: "hello",
      ...preambleOf(this.#protocol),
      ...self,
      to,
      nonce: this.#nonce,
      knock,
      ...(stream && { stream }),
    };
  }

  get sessionKey(): string {
    return makeProof(this.#options.secret, "session", this.#transcript!);
  }

  /** Call this once, when the handshake is complete. */
  createCipher(): FrameCipher | null {
    return frameCipher(this.#options.secret, "dialer", this.#transcript!);
  }

  /** @throws HandshakeError */
  receive(frame: unknown): object | null {
    return this.#transcript === null ? this.#onChallenge(frame) : this.#onOutcome(frame, this.#transcript);
  }

  #onChallenge(frame: unknown): object {
    const { self, to, secret } = this.#options;
    const { range, announced } = readPreamble(frame, "a challenge");
    const mismatch = protocolMismatch(this.#protocol, range);
    if (mismatch !== null) throw new HandshakeError(mismatch);
    const challenge = parse(challengeSchema, frame, "a challenge");
    if (challenge.nonce === this.#nonce) throw new HandshakeError("sent back this node's own challenge");
    if (challenge.secretRequired && secret === null) {
      throw credentialsError("requires the cluster secret, and this node has none: set pg_replica.secret_file");
    }
    if (!challenge.secretRequired && secret !== null) {
      throw credentialsError("has no cluster secret, and this node requires one: set pg_replica.secret_file there");
    }
    const acceptor = identityOf(challenge);
    const transcript: Transcript = {
      stream: this.#options.stream,
      dialer: identityOf(self),
      to,
      dialerNonce: this.#nonce,
      acceptor,
      acceptorNonce: challenge.nonce,
      protocols: [announcementOf(this.#protocol), announced],
    };
    this.peer = acceptor;
    this.peerVersion = range.newest;
    this.#transcript = transcript;
    return { t: "proof", proof: makeProof(secret, "dialer", transcript) };
  }

  #onOutcome(frame: unknown, transcript: Transcript): null {
    const { secret } = this.#options;
    const outcome = parse(outcomeSchema, frame, "a welcome");
    if (outcome.t === "refused") {
      // This notice takes the node out of its cluster, so it requires proof of the secret.
      const announced = outcome.superseded;
      if (announced !== undefined && sameProof(announced, makeProof(secret, "superseded", transcript))) {
        this.#options.onSuperseded?.(outcome.why);
      }
      throw new HandshakeError(
        `refused this node: ${outcome.why}`,
        null,
        outcome.credentials ? "credentials" : "refusal",
      );
    }
    if (!sameProof(outcome.proof, makeProof(secret, "acceptor", transcript)))
      throw credentialsError("does not know the cluster secret");
    this.#options.check(this.peer!);
    return null;
  }
}

export interface AcceptorOptions {
  readonly self: PeerIdentity;
  /** The accepted secrets. If empty, no proof is required. */
  readonly secrets: readonly Uint8Array[];
  /** Also admits a dialer that has no secret. */
  readonly isSecretOptional?: boolean;
  /** @throws PeerRefusal */
  readonly check: (peer: PeerIdentity, to: number) => void;
  readonly protocol?: ProtocolRange;
}

/** The accepting side. `peer` is set, and can be trusted, once `receive` reports completion. */
export class Acceptor {
  peer: PeerIdentity | null = null;
  /** The peer's newest protocol version, or 0 if not yet known. */
  peerVersion = 0;
  /** The secret that the peer uses, or null if none is required. */
  secret: Uint8Array | null = null;
  readonly #options: AcceptorOptions;
  readonly #nonce = newNonce();
  readonly #protocol: ProtocolRange;
  #transcript: Transcript | null = null;

  constructor(options: AcceptorOptions) {
    this.#options = options;
    this.#protocol = options.protocol ?? protocols;
  }

  /** @throws HandshakeError */
  receive(frame: unknown): { readonly reply: object; readonly done: boolean } {
    return this.#transcript === null ? this.#onHello(frame) : this.#onProof(frame, this.#transcript);
  }

  /** This node's role, if the connection is for a stream. */
  get stream(): StreamRole | undefined {
    const theirs = this.#transcript?.stream;
    return theirs && (theirs === "sender" ? "receiver" : "sender");
  }

  get sessionKey(): string {
    return makeProof(this.secret, "session", this.#transcript!);
  }

  /** Call this once, when the handshake is complete. */
  createCipher(): FrameCipher | null {
    return frameCipher(this.secret, "acceptor", this.#transcript!);
  }

  #onHello(frame: unknown): { reply: object; done: boolean } {
    // Check the secret before sending any reply, even an error.
    this.secret = this.#secretOf(frame);
    const { range, announced } = readPreamble(frame, "a hello");
    const { self } = this.#options;
    const acceptor = identityOf(self);
    const secretRequired = this.secret !== null;
    const preamble = preambleOf(this.#protocol);
    const challenge = {
      t: "challenge",
      ...preamble,
      ...acceptor,
      nonce: this.#nonce,
      secretRequired,
      // Without this field, a dialer of 0.9.0 would accept the comments in its secret file as secrets from this node.
      skipsComments: true,
    };
    const mismatch = protocolMismatch(this.#protocol, range);
    // The reply lets the dialer diagnose the mismatch itself.
    if (mismatch !== null) throw new HandshakeError(mismatch, challenge);
    const hello = parse(helloSchema, frame, "a hello");
    this.peerVersion = range.newest;
    this.#transcript = {
      stream: hello.stream,
      dialer: identityOf(hello),
      to: hello.to,
      dialerNonce: hello.nonce,
      acceptor,
      acceptorNonce: this.#nonce,
      protocols: [announced, announcementOf(this.#protocol)],
    };
    return { reply: challenge, done: false };
  }

  /** Returns the dialer's secret, or null if none is required. @throws HandshakeError if no accepted secret matches */
  #secretOf(frame: unknown): Uint8Array | null {
    const { secrets } = this.#options;
    if (secrets.length === 0) return null;
    const { announced } = readPreamble(frame, "a hello");
    const hello = parse(helloSchema, frame, "a hello");
    const dialer = identityOf(hello);
    const { to, nonce, knock } = hello;
    const known = secrets.find((secret) => sameProof(knock, makeKnock(secret, announced, { dialer, to, nonce })));
    if (known === undefined && !this.#options.isSecretOptional) throw ignorant(dialer);
    return known ?? null;
  }

  #onProof(frame: unknown, transcript: Transcript): { reply: object; done: boolean } {
    const { proof } = parse(proofSchema, frame, "a proof");
    if (!sameProof(proof, makeProof(this.secret, "dialer", transcript))) throw ignorant(transcript.dialer);
    try {
      this.#options.check(transcript.dialer, transcript.to);
    } catch (error) {
      if (!(error instanceof PeerRefusal)) throw error;
      const superseded =
        error.reason === "superseded" ? { superseded: makeProof(this.secret, "superseded", transcript) } : {};
      const credentials = error.reason === "credentials" ? { credentials: true } : {};
      throw new HandshakeError(error.message, { t: "refused", why: error.message, ...superseded, ...credentials });
    }
    this.peer = transcript.dialer;
    return { reply: { t: "welcome", proof: makeProof(this.secret, "acceptor", transcript) }, done: true };
  }
}

function ignorant(dialer: PeerIdentity): HandshakeError {
  return credentialsError(`(which says it is ${describePeer(dialer)}) does not know the cluster secret`);
}

export function describePeer(peer: PeerIdentity): string {
  return peer.id === 0 ? `client "${peer.name}"` : `node "${peer.name}" (id ${peer.id})`;
}
